import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'

const NETWORK = `ip link add eth0 type veth peer name cable
ip address add 192.0.2.1/24 dev eth0
for link in lo eth0 cable; do ip link set $link up; done
exec "$@"`

it('discovery resumes once the mDNS port is free, and keeps trying names that do not resolve', async () => {
  const script = join(import.meta.dirname, 'without-network.ts')
  const command = ['--net', 'sh', '-ec', NETWORK, 'sh', process.execPath, script]
  const { stdout } = await execa('unshare', command, { timeout: 120_000 })

  expect(JSON.parse(stdout)).toEqual({
    mdnsError: expect.stringContaining('EADDRINUSE'),
    laterError: null,
    laterQuery: '_test._udp.local',
    failing: ['nowhere.invalid'],
    resolved: ['192.0.2.7/32'],
  })
})

it('discovery keeps one socket for each service name, and closes all, if it returns to an earlier name', async () => {
  const script = join(import.meta.dirname, 'repeated-tags.ts')
  const command = ['--net', 'sh', '-ec', NETWORK, 'sh', process.execPath, script]
  const { stdout } = await execa('unshare', command, { timeout: 120_000 })

  expect(JSON.parse(stdout)).toEqual({ running: 2, ended: 0 })
})
