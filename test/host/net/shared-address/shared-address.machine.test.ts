import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { NEVER } from '../../../../src/core/base/step.ts'
import type { AddressSpec, ObservedAddressState } from '../../../../src/core/plan/specs.ts'
import { testDirectory } from '../../../directories.ts'
import { withoutFileDescriptors } from '../file-descriptors.ts'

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
    until: async (holds: (facts: ObservedAddressState) => boolean) => {
      for (;;) {
        const { value, done } = await lines.next()
        if (done === true) throw new Error('the server has ended')
        if (holds(JSON.parse(String(value)))) return true
      }
    },
    directory,
    pid: server.pid,
    order: (overrides: Partial<AddressSpec>) => server.stdin.write(`${JSON.stringify(overrides)}\n`),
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
  const isTaken = ({ isSet, canHold, problems }: ObservedAddressState): boolean =>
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

const hasProblem =
  (code: string) =>
  ({ problems }: ObservedAddressState): boolean =>
    problems.some((problem) => problem.code === code)

/** A script for `ip` whose matching commands fail while the file `ip.broken` exists. */
const failingAt = (pattern: string, error: string): string =>
  `[ -e "$0.broken" ] && case "$*" in ${pattern}) echo '${error}' >&2; exit 2 ;; esac\nexec "$IP" "$@"`

it('a server that fails to assign the shared address reports the error, and assigns it once `ip` works', async () => {
  const ip = failingAt("'address replace'*", 'Cannot allocate memory')
  const server = startServer({ ip, since: 'moved', before: 'touch "$1/ip.broken"' })
  await server.until((facts) => hasProblem('address.not-set')(facts) && !facts.canHold)

  rmSync(join(server.directory, 'ip.broken'))
  await expect(
    server.until(({ isSet, canHold, problems }) => isSet && canHold && problems.length === 0),
  ).resolves.toBe(true)
}, 120_000)

it('a server confirms the release of the shared address only after a failed removal has been repeated successfully', async () => {
  const ip = failingAt("'address delete'*", 'Cannot allocate memory')
  const server = startServer({ ip, since: 'moved', before: 'touch "$1/ip.broken"' })
  await server.until(({ isSet }) => isSet)
  server.order({ hold: { until: NEVER } })
  await expect
    .poll(async () => (await server.ip('-4', 'address', 'show', 'to', '192.0.2.9')).stdout, {
      timeout: 60_000,
    })
    .toContain('valid_lft forever')

  server.order({ hold: 'no' })
  await server.until((facts) => hasProblem('address.not-set')(facts) && facts.isSet && facts.done === 0)
  expect(existsSync(join(server.directory, 'address.json'))).toBe(true)

  rmSync(join(server.directory, 'ip.broken'))
  await server.until(({ isSet, done }) => !isSet && done > 0)
  expect(existsSync(join(server.directory, 'address.json'))).toBe(false)
}, 120_000)

it.each([
  ['is still assigned', 'eth0', 'ip address add 192.0.2.8/32 dev eth0'],
  ['was on an interface that no longer exists', 'eth7', 'true'],
])(
  'a server forgets and removes the shared address of an earlier plan that %s',
  async (_, card, assign) => {
    const record = `echo '${JSON.stringify({ address: '192.0.2.8', card })}' >"$1/address.json"`
    const server = startServer({ since: 'moved', before: `${assign}; ${record}` })
    await server.until(({ isSet }) => isSet)

    expect((await server.ip('address')).stdout).not.toContain('192.0.2.8')
    expect(existsSync(join(server.directory, 'address.json'))).toBe(false)
  },
  120_000,
)

it('a server assigns a changed shared address to the right interface even if the first lookup of that interface fails', async () => {
  const before = 'ip address add 198.51.100.1/24 dev cable'
  const ip = failingAt('*fibmatch*', 'Operation not permitted')
  const server = startServer({ ip, before, since: 'moved' })
  await server.until(({ isSet }) => isSet)

  writeFileSync(join(server.directory, 'ip.broken'), '')
  server.order({ address: '198.51.100.9' })
  await server.until(hasProblem('address.not-set'))
  rmSync(join(server.directory, 'ip.broken'))

  await server.until(({ isSet }) => isSet)
  expect((await server.ip('-brief', 'address', 'show', 'to', '198.51.100.9')).stdout).toMatch(/^cable/)
}, 120_000)

it('a server gives up the shared address while it is out of file descriptors, and can hold it again afterwards', async () => {
  const server = startServer({ since: 'moved' })
  await server.until(({ isSet }) => isSet)

  await withoutFileDescriptors(server.pid, () => server.until(({ canHold }) => !canHold))
  await expect(server.until(({ isSet, canHold }) => isSet && canHold)).resolves.toBe(true)
}, 120_000)

it('the only server reports a conflict if its permanent IPv6 shared address fails duplicate address detection', async () => {
  const before = `${CONFLICTING_HOST}\nip address add 2001:db8::9/128 dev eth0 preferred_lft 0`
  const server = startServer({ address: '2001:db8::9', since: 'moved', before })
  server.order({ hold: { until: NEVER } })
  await expect(server.until((facts) => hasProblem('address.taken')(facts) && !facts.canHold)).resolves.toBe(
    true,
  )
}, 120_000)

/** Starts a server whose `ip` needs longer to assign the address than the lease lasts, and records its announcements. */
async function startSlowServer() {
  const server = startServer({
    ip: 'case "$*" in "address replace"*) : >"$0.started"; sleep 4 ;; esac\nexec "$IP" "$@"',
    since: 'moved',
    before: `printf '#!/bin/sh\n: >"$0.ran"\n' >"$1/arping"; chmod +x "$1/arping"`,
  })
  const exists = (name: string): boolean => existsSync(join(server.directory, name))
  await expect.poll(() => exists('ip.started'), { timeout: 60_000 }).toBe(true)
  return { server, hasAnnounced: () => exists('arping.ran') }
}

it('a server does not announce a shared address whose lease ended while `ip` was assigning it', async () => {
  const { server, hasAnnounced } = await startSlowServer()
  server.order({ hold: 'no' })
  await server.until(({ done }) => done > 0)
  expect(hasAnnounced()).toBe(false)
}, 120_000)

it('a server announces a shared address that was assigned late once its lease has been renewed', async () => {
  const { hasAnnounced } = await startSlowServer()
  // The periodic announcement would follow only after 30 s.
  await expect.poll(hasAnnounced, { timeout: 20_000 }).toBe(true)
}, 120_000)

it('a restarted server removes a shared address that the previous daemon assigned', async () => {
  const before = 'ip address add 192.0.2.9/32 dev eth0 valid_lft 600 preferred_lft 0'
  const server = startServer({ since: 'moved', before })
  server.order({ hold: 'no' })
  await server.until(({ done }) => done > 0)
  expect((await server.ip('address')).stdout).not.toContain('192.0.2.9')
}, 120_000)

it('announcing a shared address that has just expired causes no error', async () => {
  const module = join(import.meta.dirname, '../../../../src/host/net/shared-address/network-interface.ts')
  const work = `import { announceAddress } from '${module}'; await announceAddress('192.0.2.9', 'lo'); console.log('done')`
  const { stdout } = await execa('unshare', ['--net', process.execPath, '--input-type=module', '-e', work])
  expect(stdout).toBe('done')
})
