import { expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { createCluster, startAll, untilReady, untilView } from './cluster.ts'

/** Drops incoming packets that match the nftables rule. */
async function drop(host: LabHost, rule: string): Promise<void> {
  const table = `table inet guard { chain input { type filter hook input priority 0; ${rule} drop; }; }`
  const { exitCode, stderr } = await host.exec(['nft', '-f', '-'], { input: table })
  expect(exitCode, stderr).toBe(0)
}
const openFirewall = (host: LabHost) => host.exec(['nft', 'delete', 'table', 'inet', 'guard'])

it('if a firewall blocks WireGuard or mesh traffic between two machines, the status of both machines reports a firewall problem', async (test) => {
  // Two machines would bootstrap without the third, so make them wait until the firewall is reported.
  const { lab, host } = await createCluster({
    name: 'firewall',
    hosts: 3,
    distribution: 'etcd',
    more: { settle: '10m' },
  })
  test.onTestFinished(() => lab.destroy())
  const [first, second, third] = [host(1), host(2), host(3)]
  const untilReported = (what: string, hosts: readonly [LabHost, string][]) =>
    untilView(
      hosts.map(([each]) => each),
      what,
      (view) =>
        hosts.every(([{ index }, code]) =>
          view.get(index)?.problems.some((problem) => problem.code === code),
        ),
    )

  await drop(second, 'udp dport 51871')
  await startAll([first, second])
  await untilReported('the closed UDP port', [
    [first, 'firewall.udp'],
    [second, 'firewall.udp-here'],
  ])

  await openFirewall(second)
  await drop(second, 'iifname "muster0"')
  await startAll([third])
  await untilReported('the closed mesh', [
    [third, 'firewall.mesh'],
    [second, 'firewall.mesh-here'],
  ])
  await openFirewall(second)
  await untilReady(lab.hosts)
})
