/** Machines that work although they are set up unusually. No check may raise an alarm about them. */
import { expect, it } from 'vitest'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { createLan, type Topology } from '../../lab/machines/network.ts'
import { inNetworkOf } from '../../lab/machines/switch.ts'
import type { CheckResult } from '../../src/host/observe/preflight/environment.ts'
import { startAll, statusOf, untilReady, untilSeen } from '../e2e/cluster.ts'
import { acceptMeshByDestination, NFTABLES_OF_MANUAL } from '../host/observe/preflight/firewall-rules.ts'
import { createK3sCluster } from './clusters.ts'

/**
 * Gives each machine two more interfaces. `spare0` is on the cluster's switch, without an address. `uplink0` has the
 * default route, on a network whose clients cannot reach each other.
 */
async function lanWithSparePortsAndIsolatedUplinks(): Promise<Topology> {
  const lan = await createLan()
  const [switchPid = 0] = lan.pids()
  return {
    ...lan,
    async plug(machine, pid) {
      const ports = `ip link add u${machine} up type veth peer name uplink0 netns ${pid}
        ip link add s${machine} up master br0 type veth peer name spare0 netns ${pid}`
      await inNetworkOf(switchPid, ['sh', '-e'], ports)
      await lan.plug(machine, pid)

      const interfaces = `ip link set spare0 addrgenmode none up
        ip address add 10.78.0.${machine}/24 dev uplink0
        ip link set uplink0 up
        ip route replace default via 10.78.0.254 dev uplink0`
      await inNetworkOf(pid, ['sh', '-e'], interfaces)
    },
  }
}

const run = (host: LabHost, script: string): Promise<string> => outputOf(host.exec(['sh', '-ec', script]))

/** muster monitors the file systems whose source is in /dev. */
const SMALL_BOOT = 'mount -t tmpfs -o size=4m /dev/boot /boot; fallocate -l 3M /boot/filler'

const firewall = (input: string): string => `nft 'table inet own {
  counter probes {}
  chain incoming { type filter hook input priority 0; policy drop; ct state established,related accept; iif lo accept; ${input}; }
  chain routed { type filter hook forward priority 0; policy drop; ${NFTABLES_OF_MANUAL.forward}; }
  chain outgoing { type filter hook output priority 0; oifname uplink0 udp sport != 51871 udp dport 51871 counter name probes; }
}'`

async function probesOfUplink(host: LabHost): Promise<number> {
  return Number(/packets (\d+)/.exec(await run(host, 'nft list counter inet own probes'))?.[1])
}

it('machines with a spare port, an isolated default route, strict firewalls and a small /boot show no problem, and pass `muster doctor`', async ({
  onTestFinished,
}) => {
  const topology = await lanWithSparePortsAndIsolatedUplinks()
  const { lab, host } = await createK3sCluster({ name: 'unusual', hosts: 2, topology })
  onTestFinished(() => lab.destroy())
  await run(host(1), `${SMALL_BOOT}; ${firewall(NFTABLES_OF_MANUAL.input)}`)
  await run(host(2), `${SMALL_BOOT}; ${firewall(acceptMeshByDestination('10.77.0.0/16'))}`)
  await startAll(lab.hosts)
  await untilReady(lab.hosts)

  for (const machine of lab.hosts) {
    await untilSeen(
      lab.hosts,
      'the mesh has probed the uplink',
      async () => (await probesOfUplink(machine)) >= 8,
    )
    const doctor = await machine.muster(['doctor', '--json', ...machine.access.upArguments.slice(0, 2)])
    const { checks }: { checks: CheckResult[] } = JSON.parse(doctor.stdout)
    const problems = [...(await statusOf(machine)).problems, ...checks.flatMap((check) => check.problems)]
    expect.soft(problems.filter(({ severity }) => severity !== 'info')).toEqual([])
    expect.soft(checks.find(({ name }) => name === 'nftables')?.about).not.toMatch(/the mesh|pods/)
    expect.soft(doctor.exitCode).toBe(0)
  }
})
