import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import type { AddressFacts } from '../../../../src/core/plan/orders.ts'
import { testDirectory } from '../../../directories.ts'

const NETWORK = `set -e
ip link add eth0 type veth peer name cable
ip address add 192.0.2.1/24 dev eth0
ip address add 2001:db8::1/64 dev eth0 nodad
ip link set eth0 up
ip link set cable up
eval "$6"
PATH="$1:$PATH" exec "$2" "$3" "$1" "$4" "$5"`

/** A script that gives the IPv6 shared address to another host at the other end of the veth pair. */
const CONFLICTING_HOST = `unshare --net setpriv --pdeathsig KILL sleep 600 >/dev/null 2>&1 &
until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do :; done
ip link set cable netns $!
nsenter --target $! --net sh -c 'ip address add 2001:db8::9/64 dev cable nodad && ip link set cable up'`

/**
 * Starts a server that holds a shared address.
 * @param ip a script that replaces ip(8), which is available as `$IP`
 * @param since `moved` if another server held the address until now
 */
function startServer({
  ip = 'exec "$IP" "$@"',
  address = '192.0.2.9',
  since = 'new',
  before = '',
  hasArping = true,
} = {}) {
  const directory = testDirectory()
  const find = `IP=$(PATH=\${PATH#*:} command -v ip)`
  writeFileSync(join(directory, 'ip'), `#!/bin/sh\n${find}\n${ip}\n`, { mode: 0o755 })
  if (!hasArping) writeFileSync(join(directory, 'arping'), '#!/bin/sh\nexit 127\n', { mode: 0o755 })
  const holder = join(import.meta.dirname, 'hold-address.ts')
  const program = ['sh', '-c', NETWORK, 'sh', directory, process.execPath, holder, address, since, before]
  const server = execa('unshare', ['--net', ...program], { reject: false })
  onTestFinished(async () => {
    server.kill()
    await server
  })
  const lines = server[Symbol.asyncIterator]()
  const run = (...command: readonly string[]) =>
    execa('nsenter', ['--target', String(server.pid), '--net', '--', ...command])
  return {
    until: async (holds: (facts: AddressFacts) => boolean) => {
      for (;;) {
        const { value, done } = await lines.next()
        if (done === true) throw new Error('the server has ended')
        if (holds(JSON.parse(String(value)))) return true
      }
    },
    run,
    ip: (...args: readonly string[]) => run('ip', ...args),
    /** Captures the next ARP requests whose sender is 192.0.2.9. */
    announcements: async (count: number) => {
      const filter = 'arp[6:2] = 1 and arp[14:4] = 0xc0000209'
      const { stdout } = await run('timeout', '100', 'tcpdump', '-lnti', 'cable', '-c', `${count}`, filter)
      return stdout.trim().split('\n')
    },
  }
}

it('a server acquires the shared address even if each ip(8) call takes 0.3 s', async () => {
  const server = startServer({ ip: 'sleep 0.3\nexec "$IP" "$@"' })
  await expect(server.until(({ isSet }) => isSet)).resolves.toBe(true)
}, 40_000)

it('a server becomes ineligible for the shared address when its own IP address is removed from the network interface', async () => {
  const server = startServer()
  await server.until(({ isSet }) => isSet)
  await server.ip('address', 'delete', '192.0.2.1/24', 'dev', 'eth0')
  await expect(server.until(({ canHold }) => !canHold)).resolves.toBe(true)
}, 40_000)

it('a server reports a conflict if another host already uses the IPv6 shared address', async () => {
  const server = startServer({ address: '2001:db8::9', since: 'moved', before: CONFLICTING_HOST })
  const isTaken = ({ isSet, canHold, problems }: AddressFacts): boolean =>
    !isSet && !canHold && problems.some(({ code }) => code === 'address.taken')
  await expect(server.until(isTaken)).resolves.toBe(true)
}, 40_000)

it('a server announces the shared address by gratuitous ARP', async () => {
  const server = startServer()
  await server.until(({ isSet }) => isSet)
  expect(await server.announcements(1)).toEqual([
    expect.stringMatching(/who-has 192\.0\.2\.9 .*tell 192\.0\.2\.9/),
  ])
})

it('without arping, a server announces the shared address by sending ARP requests with that address as the sender', async () => {
  const server = startServer({ hasArping: false })
  await server.until(({ isSet }) => isSet)
  const asked = expect.stringMatching(/who-has 192\.0\.2\.8 tell 192\.0\.2\.9/)
  expect(await server.announcements(2)).toEqual([asked, asked])
})

it.each([
  ['192.0.2.9', '192.0.2.7', '10.42.0.5'],
  ['2001:db8::9', '2001:db8::7', 'fd00::5'],
])(
  'acquiring the shared address %s deletes the conntrack entries for that address, except for established TCP connections and flows to pods',
  async (address, client, pod) => {
    const entry = (port: number, replyFrom: string, protocol: string) =>
      `conntrack -I -t 300 -s ${client} -d ${address} -r ${replyFrom} -q ${client} -p ${protocol} ` +
      `--sport ${port} --dport 80 --reply-port-src 80 --reply-port-dst ${port}`
    const before = [
      entry(1001, address, 'tcp --state SYN_SENT'),
      entry(1002, address, 'udp'),
      entry(1003, address, 'tcp --state ESTABLISHED'),
      entry(1004, pod, 'tcp --state SYN_SENT'),
      entry(1005, pod, 'udp'),
    ].join('\n')
    const server = startServer({ address, before, since: 'moved' })
    await server.until(({ isSet }) => isSet)
    const ports = async () => {
      const { stdout } = await server.run('conntrack', '--dump', '--orig-dst', address)
      return stdout.match(/(?<=sport=)100\d/g)?.sort()
    }
    await expect.poll(ports, { timeout: 10_000 }).toEqual(['1003', '1004', '1005'])
  },
)
