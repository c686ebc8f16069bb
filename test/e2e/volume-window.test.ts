import { execa } from 'execa'
import { expect, it } from 'vitest'

const SCRIPT = `
const { listenWithSmallWindow } = await import('./src/features/volumes/backup-server/receive-window.ts')
const env = { ...process.env }
for (const name of ['other', 'lo', 'without-perl']) {
  fs.writeFileSync('/var/run/wireguard/' + name + '.sock', '')
  if (name === 'without-perl') process.env.PATH = '/run'
  const server = http.createServer((_, response) =>
    response.end(/rb(\\d+)/.exec(child_process.execSync('ss -tm sport ' + server.address().port, { env }))[1]))
  await listenWithSmallWindow(server, '127.0.0.1')
  console.log(await (await fetch('http://127.0.0.1:' + server.address().port)).text())
  server.close().closeAllConnections()
}`

it('a server that receives volume backups limits its TCP receive buffer to 48 KiB if the mesh uses wireguard-go', async () => {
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
  const [usual, limited, withoutPerl] = stdout.split('\n').map(Number)
  expect(usual).toBeGreaterThan(48 * 1024)
  expect(withoutPerl).toBe(usual)
  expect(limited).toBe(48 * 1024)
})
