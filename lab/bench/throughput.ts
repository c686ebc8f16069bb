/**
 * Mesh throughput between two of three machines: direct, through the third, and over TCP; compared with plain
 * WireGuard between the same two.
 */

import { MESH_PORT } from '../../src/core/base/mesh-defaults.ts'
import type { StatusNode } from '../../src/core/status/status.ts'
import type { LabHost } from '../machines/host.ts'
import { nodeOf } from '../machines/view.ts'
import type { Figure } from './figure.ts'
import { alternate, between, repeated } from './iperf.ts'
import { PLAIN_ADDRESS, plainTunnel } from './plain-tunnel.ts'
import { type Bench, startAll, untilReady, withLab } from './setting.ts'

const TIMEOUT_MS = 120_000

export async function throughput(bench: Bench): Promise<Figure[]> {
  return withLab(bench, 3, 'none', async (setting) => {
    const { lab, watch } = setting
    await startAll(setting)
    await untilReady(setting)
    const [one, two] = lab.hosts
    const status = one === undefined ? undefined : watch.view.get(one.index)
    const twoId = two === undefined ? undefined : watch.view.get(two.index)?.self.id
    if (one === undefined || two === undefined || status === undefined || twoId === undefined) {
      throw new Error('two hosts are needed')
    }
    const meshAddress = nodeOf(status, twoId)?.address
    if (meshAddress === undefined || meshAddress === null) throw new Error('no mesh address')
    watch.stop()
    await plainTunnel(one, two)
    const runs = Math.max(3, bench.runs)
    const [mesh, plain] = [between(one, two, meshAddress), between(one, two, PLAIN_ADDRESS)]
    const until = (what: string, test: (path: StatusNode | undefined) => boolean): Promise<unknown> =>
      one.untilStatus(what, (seen) => test(nodeOf(seen, twoId)), TIMEOUT_MS)

    const direct = await alternate(runs, mesh, plain, bench.say)
    // Traffic makes a dead path noticeable.
    one.spawn(['ping', '-i', '0.5', meshAddress])
    await block([one, two], (other) => `ip saddr ${other.address} drop`)
    await until('the third machine relays UDP', (path) => path?.relay?.udp === true)
    const relayed = await repeated(runs, mesh)
    await block([one, two], () => `udp dport ${MESH_PORT} drop`)
    await until('the path is over TCP', (path) => path?.relay?.via === null)
    const overTcp = await alternate(runs, mesh, plain, bench.say)
    return [
      {
        name: 'mesh throughput over plain WireGuard',
        unit: '×',
        samples: direct.ratios,
        target: { bound: 'at-least', value: 0.95 },
      },
      { name: 'mesh throughput', unit: 'Mbit/s', samples: direct.one, target: null },
      { name: 'plain WireGuard throughput', unit: 'Mbit/s', samples: direct.other, target: null },
      {
        name: 'mesh throughput over TCP',
        unit: 'Mbit/s',
        samples: overTcp.one,
        target: { bound: 'at-least', value: 100 },
      },
      { name: 'the same over plain WireGuard', unit: '×', samples: overTcp.ratios, target: null },
      {
        name: 'mesh throughput through a third machine',
        unit: 'Mbit/s',
        samples: relayed,
        target: { bound: 'at-least', value: 100 },
      },
    ]
  })
}

/** Drops what matches on both machines. Replaces the last rule. */
async function block(hosts: readonly [LabHost, LabHost], ruleFor: (other: LabHost) => string): Promise<void> {
  for (const host of hosts) {
    const rule = ruleFor(host === hosts[0] ? hosts[1] : hosts[0])
    const table = `table inet wall { chain in { type filter hook input priority 0; iifname eth0 ${rule}; }; }`
    await host.exec(['nft', '-f', '-'], { input: `table inet wall\ndelete table inet wall\n${table}` })
  }
}
