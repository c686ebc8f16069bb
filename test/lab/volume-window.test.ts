import { execa } from 'execa'
import { expect, it } from 'vitest'

const SCRIPT = `
const { limitReceiveWindow } = await import('./src/features/volumes/backup-server/receive-window.ts')
const server = net.createServer()
await events.once(server.listen(0, '127.0.0.1'), 'listening')
for (const name of ['other', 'lo']) {
  fs.writeFileSync('/var/run/wireguard/' + name + '.sock', '')
  await limitReceiveWindow(server, '127.0.0.1')
  console.log(/rb(\\d+)/.exec(child_process.execSync('ss -ltm'))[1])
}
server.close()`

it('limits the receive buffer of backups only on an interface of wireguard-go', async () => {
  const setUp = 'ip link set lo up; mount -t tmpfs run /run; mkdir /run/wireguard; exec "$0" -e "$1"'
  const { stdout } = await execa('unshare', [
    '--net',
    '--mount',
    'sh',
    '-ec',
    setUp,
    process.execPath,
    SCRIPT,
  ])
  const [usual, limited] = stdout.split('\n').map(Number)
  expect(usual).toBeGreaterThan(48 * 1024)
  expect(limited).toBe(48 * 1024)
})
