import { expect, it } from 'vitest'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { createLan, type Topology } from '../../lab/machines/network.ts'
import { inNetworkOf } from '../../lab/machines/switch.ts'
import { createCluster, logged, startAll, TIMEOUT_MS, untilReady, untilSeen, untilView } from './cluster.ts'

const wifiAddress = (machine: number): string => `10.78.0.${machine}`

/** Adds a slow second network. Its interfaces are created first, but have the higher route metric. */
async function lanWithWifi(): Promise<Topology> {
  const lan = await createLan()
  const [switchPid = 0] = lan.pids()
  await inNetworkOf(switchPid, ['ip', 'link', 'add', 'air', 'up', 'type', 'bridge'])
  return {
    ...lan,
    async plug(machine, pid) {
      await inNetworkOf(
        switchPid,
        ['sh', '-e'],
        `ip link add w${machine} up master air type veth peer name wlan0 netns ${pid}`,
      )
      const script = `ip address add ${wifiAddress(machine)}/24 dev wlan0
        ip link set wlan0 up
        ip route add default dev wlan0 metric 600
        tc qdisc add dev wlan0 root tbf rate 5mbit burst 20kb latency 100ms`
      await inNetworkOf(pid, ['sh', '-e'], script)
      await lan.plug(machine, pid)
    },
  }
}

const run = (host: LabHost, script: string): Promise<string> =>
  outputOf(host.exec(['sh', '-ec', script], { timeoutMs: TIMEOUT_MS }))

it('the mesh prefers the cable, warns while it uses Wi-Fi, returns under load, and follows a later `listen`', async ({
  onTestFinished,
}) => {
  const { lab, host, upWith } = await createCluster({
    name: 'two-networks',
    hosts: 2,
    topology: await lanWithWifi(),
  })
  onTestFinished(() => lab.destroy())
  const untilUsing = (ip: string): Promise<unknown> =>
    untilSeen(lab.hosts, `the mesh uses ${ip}`, async () => {
      // Probe keys have an endpoint too, but no allowed IPs.
      const used = await run(host(1), 'wg show muster0 dump | grep /32 | cut -f 3')
      return used.startsWith(`${ip}:`)
    })
  const untilWarnings = (count: number): Promise<unknown> =>
    untilView(lab.hosts, `${count} machines report a lesser path`, (view) => {
      const problems = [...view.values()].flatMap((status) => status.problems)
      return view.size === 2 && problems.filter(({ code }) => code === 'mesh.lesser-path').length === count
    })
  await startAll(lab.hosts)
  const peer = (await untilReady(lab.hosts)).get(2)?.self.address ?? ''
  await untilUsing(host(2).address)

  host(1).spawn(['ping', '-q', '-i', '0.3', peer])
  await run(
    host(2),
    `nft 'table inet wall { chain in { type filter hook input priority 0; iifname eth0 udp dport 51871 drop; }; }'`,
  )
  await untilUsing(wifiAddress(2))
  await untilWarnings(2)
  expect(await run(host(1), `ping -q -i 0.05 -c 500 ${peer}`)).toContain(' 0% packet loss')
  expect(lab.hosts.flatMap((each) => logged(each, 'mesh.path.moving'))).toEqual([])

  // Sends a little more than the 5 Mbit/s of the second network, so that packets are always queued there.
  host(1).spawn(['ping', '-q', '-i', '0.02', '-s', '13000', peer])
  await run(host(2), 'nft delete table inet wall')
  await untilUsing(host(2).address)
  await untilWarnings(0)

  await host(2).stop()
  await host(2).startDaemon({ upArguments: upWith('wifi', { more: { listen: [wifiAddress(2)] } }) })
  await untilUsing(wifiAddress(2))
  await untilWarnings(0)
})

it('the mesh does not warn about a cable that has never worked, and moves there when it answers a slow probe', async ({
  onTestFinished,
}) => {
  const { lab, host } = await createCluster({ name: 'late-cable', hosts: 2, topology: await lanWithWifi() })
  onTestFinished(() => lab.destroy())
  // Probes come from another port than WireGuard's own packets.
  const wall = `nft 'table inet wall { counter probes {}; chain in { type filter hook input priority 0
    iifname eth0 udp sport != 51871 udp dport 51871 counter name probes; iifname eth0 udp dport 51871 drop; }; }'`
  for (const machine of lab.hosts) await run(machine, wall)
  await startAll(lab.hosts)

  for (const machine of lab.hosts) {
    await untilSeen(lab.hosts, 'the fast probes are over', async () => {
      const counter = await run(machine, 'nft list counter inet wall probes')
      return Number(/packets (\d+)/.exec(counter)?.[1]) >= 15
    })
  }
  const view = await untilReady(lab.hosts)
  expect([...view.values()].flatMap(({ problems }) => problems.map(({ code }) => code))).not.toContain(
    'mesh.lesser-path',
  )

  for (const machine of lab.hosts) await run(machine, 'nft delete table inet wall')
  await untilSeen(lab.hosts, 'the mesh uses the cable', async () => {
    const used = await run(host(1), 'wg show muster0 dump | grep /32 | cut -f 3')
    return used.startsWith(`${host(2).address}:`)
  })
})
