/** Tests the network checks against the real iptables, nft, ip and arping. */
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { CheckResult } from '../../../../src/host/observe/preflight/environment.ts'
import { acceptMeshByDestination, NFTABLES_OF_MANUAL } from './firewall-rules.ts'

const machine = execa(
  'unshare',
  ['--net', '--mount', process.execPath, join(import.meta.dirname, 'network-checks.ts')],
  { ipc: true, reject: false, stderr: 'inherit' },
)
afterAll(() => void machine.kill())

async function checkAfter(name: string, script: string): Promise<CheckResult> {
  const [answer] = await Promise.all([machine.getOneMessage(), machine.sendMessage({ name, script })])
  const check: CheckResult = JSON.parse(String(answer))
  expect(check.name, String(answer)).toBe(name)
  return check
}

async function expectPass(name: string, script: string): Promise<void> {
  const { problems, untested, about } = await checkAfter(name, script)
  expect({ problems, untested }, about).toEqual({ problems: [], untested: undefined })
}

const commandOf = ({ problems }: CheckResult): string => problems[0]?.hint.split('`')[1] ?? 'false'
const UNKNOWN = { untested: true, problems: [] }

beforeAll(() =>
  checkAfter(
    'route of eth0',
    `mount -t tmpfs run /run; ip netns add other
    ip link add eth0 type veth peer name eth0 address 02:00:00:00:00:02 netns other
    ip address add 192.168.50.20/24 dev eth0; ip -n other address add 192.168.50.1/24 dev eth0
    ip link set lo up; ip link set eth0 up; ip -n other link set eth0 up
    until ip link show eth0 | grep -q 'state UP'; do sleep 0.1; done`,
  ),
)

describe('plain firewall rules', () => {
  const iptables = (...rules: string[]): string => ['nft flush ruleset', ...rules].join('; iptables ')
  const nft = (rules: string, before = ''): string =>
    `nft flush ruleset; nft 'table inet own { ${before}\n chain incoming { type filter hook input priority 0; ${rules}; }; }'`
  const forwarding = (rules: string): string =>
    nft('policy accept', `chain routed { type filter hook forward priority 0; ${rules}; };`)

  it.each([
    [
      'iptables',
      'a final REJECT',
      iptables(
        '-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT',
        '-A INPUT -i lo -j ACCEPT',
        '-A INPUT -p tcp --dport 22 -j ACCEPT',
        '-A INPUT -j REJECT',
        '-A FORWARD -j REJECT',
      ),
      /7946\/tcp.*5353.*51871.*muster0.*forwarding/,
    ],
    ['iptables', 'a DROP policy', iptables('-P OUTPUT DROP'), /7946\/tcp/],
    [
      'iptables',
      'a REJECT of all forwarding',
      iptables('-N KUBE-FORWARD', '-A FORWARD -j KUBE-FORWARD', '-I FORWARD -j REJECT'),
      /blocks forwarding for pods .* with the rule "-A FORWARD -j REJECT/,
    ],
    [
      'iptables',
      'a REJECT of all forwarding after the chain for network policies',
      iptables('-N KUBE-ROUTER-FORWARD', '-A FORWARD -j KUBE-ROUTER-FORWARD', '-A FORWARD -j REJECT'),
      /blocks forwarding for pods .* with the rule "-A FORWARD -j REJECT/,
    ],
    [
      'nftables',
      'a port that is missing from the rules of the manual',
      nft(`policy drop; ${NFTABLES_OF_MANUAL.input.replace('tcp dport 7946 accept; ', '')}`),
      /blocks muster \(7946\/tcp\) with the chain inet \w+ \w+;/,
    ],
    [
      'nftables',
      'a drop policy for forwarding',
      forwarding('policy drop; ct state established accept'),
      /blocks forwarding for pods/,
    ],
    [
      'iptables',
      'a rule in another chain',
      iptables(
        '-N own',
        '-A own -j DROP',
        '-A INPUT -p udp --dport 50000:60000 -m comment --comment "no -j ACCEPT" -j own',
      ),
      /blocks WireGuard \(51871\/udp\) with the rule "-A INPUT -p udp .* -j own";/,
    ],
    [
      'nftables',
      'a drop policy',
      nft(
        'policy drop; ct state vmap { established : accept, invalid : drop }; iif lo accept; ip6 saddr ::/0 accept; icmp type echo-request limit rate 5/second accept; tcp dport 22 accept',
      ),
      /7946\/tcp.*5353.*51871.*muster0/,
    ],
    [
      'nftables',
      'a named set in another chain',
      nft(
        'jump more',
        'set closed { type inet_service; elements = { 7946 }; }; chain more { tcp dport @closed counter drop; };',
      ),
      /blocks muster \(7946\/tcp\) with the chain inet \w+ \w+;/,
    ],
  ])('%s: %s is reported, and the hint opens the ports', async (name, _, script, blocked) => {
    const check = await checkAfter(name, script)
    expect(check.problems).toMatchObject([
      { code: 'firewall.blocks', severity: 'error', message: expect.stringMatching(blocked) },
    ])
    await expectPass(name, commandOf(check))
  })

  it.each([
    ['iptables', 'no rules', iptables()],
    ['iptables', 'Docker’s forwarding policy', iptables('-P FORWARD DROP')],
    ['iptables', 'a ban of another network', iptables('-A INPUT -s 203.0.113.0/24 -j DROP')],
    ['iptables', 'a negated match', iptables('-A INPUT -i eth0 ! -s 192.168.0.0/16 -j DROP')],
    ['nftables', 'the rules that iptables reports', iptables('-P INPUT DROP')],
    ['nftables', 'the rules of the manual', nft(`policy drop; ${NFTABLES_OF_MANUAL.input}`)],
    [
      'nftables',
      'the forwarding rules of the manual',
      forwarding(`policy drop; ${NFTABLES_OF_MANUAL.forward}`),
    ],
    [
      'nftables',
      'a rule that accepts the mesh by destination',
      nft(`policy drop; ${acceptMeshByDestination('192.168.50.0/24')}`),
    ],
  ])('%s: passes with %s', (name, _, script) => expectPass(name, script))

  it.each([
    [
      'iptables',
      'an exception for one neighbour',
      iptables('-A INPUT -s 192.168.50.21 -j ACCEPT', '-A INPUT -i eth0 -j DROP'),
    ],
    [
      'iptables',
      'a match that muster does not know',
      iptables('-A INPUT -p tcp --sport 40000:50000 -j DROP'),
    ],
    ['nftables', 'a match that muster does not know', nft('meta mark 7 drop')],
    ['iptables', 'a ban of Service addresses', iptables('-t raw -A PREROUTING -d 10.43.0.0/16 -j DROP')],
    [
      'nftables',
      'a rule for this machine’s own mesh address',
      nft('ip daddr 10.86.0.7 accept; iifname muster0 drop'),
    ],
    [
      'nftables',
      'a rule that accepts pods by destination',
      nft('ip daddr 192.168.50.20 accept; ip saddr 10.42.0.0/16 drop'),
    ],
  ])('%s: %s is shown as not checked', async (name, _, script) => {
    expect(await checkAfter(name, script)).toMatchObject(UNKNOWN)
  })

  it.each([
    [
      'iptables',
      'a REJECT after the chains of Kubernetes',
      iptables('-N KUBE-FORWARD', '-A FORWARD -j KUBE-FORWARD', '-A FORWARD -j REJECT'),
    ],
    [
      'nftables',
      'forwarding that depends on the pods’ interface',
      forwarding('policy drop; iifname kube-bridge accept'),
    ],
    ['iptables', 'a REJECT before which k3s will insert its chains', iptables('-A FORWARD -j REJECT')],
    [
      'iptables',
      'an exception for a machine at another site',
      iptables('-A INPUT -s 203.0.113.5 -j ACCEPT', '-A INPUT -i eth0 -j DROP'),
    ],
    ['nftables', 'a closed port that only speeds up relayed paths', nft('udp dport 7946 drop')],
  ])('%s: %s is shown as not checked, with a note whose hint opens the firewall', async (name, _, script) => {
    const check = await checkAfter(name, script)
    expect(check).toMatchObject({ untested: true, problems: [{ code: 'firewall.blocks', severity: 'info' }] })
    await expectPass(name, commandOf(check))
  })
})

it.each([
  ['a subnet route, as of Tailscale', '192.168.50.0/24', 5_270],
  ['a default route behind an early rule', 'default', 100],
])('reports that %s diverts the LAN, and the hint repairs it', async (_, route, priority) => {
  const check = await checkAfter(
    'route of eth0',
    `ip link add wg${priority} type veth; ip link set wg${priority} up
    ip route add ${route} dev wg${priority} table ${priority}; ip rule add priority ${priority} lookup ${priority}`,
  )
  expect(check.problems).toMatchObject([
    {
      code: 'network.policy-route',
      message: expect.stringContaining(`through wg${priority} instead of eth0`),
    },
  ])
  await expectPass('route of eth0', commandOf(check))
})

it('names another Linux machine with the same address, unless it is the gateway, which may be an ARP proxy', async () => {
  const name = 'address of eth0'
  expect(
    (await checkAfter(name, 'ip -n other address add 192.168.50.20/24 dev eth0')).problems,
  ).toMatchObject([
    { code: 'network.duplicate-address', message: expect.stringContaining('02:00:00:00:00:02') },
  ])
  const asGateway =
    'ip route add default via 192.168.50.1; ip neighbour replace 192.168.50.1 dev eth0 lladdr 02:00:00:00:00:02'
  expect(await checkAfter(name, asGateway)).toMatchObject(UNKNOWN)
  await expectPass(name, 'ip -n other address delete 192.168.50.20/24 dev eth0')
})

it('does not mistake a spare port on the same switch for another machine', async () => {
  const script = `ip link add eth1 type veth peer name eth1 netns other; ip link set eth1 addrgenmode none up
    ip -n other link add br0 up type bridge
    ip -n other link set eth0 master br0; ip -n other link set eth1 master br0 up
    until ip link show eth1 | grep -q 'state UP'; do sleep 0.1; done`
  expect(await checkAfter('address of eth0', script)).toMatchObject({
    ...UNKNOWN,
    about: expect.stringContaining('an interface of this machine answers'),
  })
})

it('names another machine with the same address, even if a spare port answers first', async () => {
  // The switch floods the probe to its newest port first.
  const script = `ip netns add clone; ip -n other link add port up master br0 type veth peer name eth0 netns clone
    ip -n clone link set eth0 address 02:00:00:00:00:03 up; ip -n clone address add 192.168.50.20/24 dev eth0
    ip -n other link set eth1 nomaster; ip -n other link set eth1 master br0
    until ip -n other link show port | grep -q 'state UP'; do sleep 0.1; done`
  expect((await checkAfter('address of eth0', script)).problems).toMatchObject([
    { code: 'network.duplicate-address', message: expect.stringContaining('02:00:00:00:00:03') },
  ])
})

it.each([
  ['arping', 'the arping of iputils is not installed', '#!/missing'],
  ['ip', '`ip link` failed', '#!/bin/false'],
])('does not report a duplicate address if %s does not run', async (program, reason, script) => {
  const path = `$(readlink -f $(command -v ${program}))`
  const replace = `echo '${script}' >/run/${program}; chmod +x /run/${program}; mount --bind /run/${program} ${path}`
  const check = await checkAfter('address of eth0', replace)
  await checkAfter('route of eth0', `umount ${path}`)
  expect(check).toMatchObject({ ...UNKNOWN, about: expect.stringContaining(reason) })
})

it.each([
  ['address of eth0', 'arping'],
  ['nftables', 'nft'],
])('shows the check "%s" as not made if %s fails', async (name, program) => {
  expect(await checkAfter(name, `mount --bind /bin/false $(command -v ${program})`)).toMatchObject(UNKNOWN)
})
