/**
 * One cluster of many real daemons: three found it, the others join one by one. There is no mesh: a hundred
 * user-space WireGuards would dominate the result.
 */
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { UsageError } from '../../sim/campaign/flags.ts'
import { configuration, newToken } from '../machines/configuration.ts'
import type { LabHost } from '../machines/host.ts'
import { createLab } from '../machines/lab.ts'
import { until } from '../machines/until.ts'
import type { Figure } from './figure.ts'
import { cpuSeconds, memory } from './process-cost.ts'
import type { Bench } from './setting.ts'

const FOUNDERS = 3
/** A start takes a second of CPU, and many share it. */
const PATIENCE_MS = 900_000
const SETTLE_MS = 30_000
const MEASURE_MS = 30_000
const LOOK_MS = 1_000

/** All machines share this table, by default of 1,024 entries. */
const NEIGHBOURS_MAX = '/proc/sys/net/ipv4/neigh/default/gc_thresh3'

/** @throws UsageError if the table is too small */
function checkNeighbours(machines: number): void {
  const wanted = machines ** 2
  if (!existsSync(NEIGHBOURS_MAX) || Number(readFileSync(NEIGHBOURS_MAX, 'utf8')) >= wanted) return
  throw new UsageError(
    `${machines} machines need room for ${wanted} neighbours: sysctl -w net.ipv4.neigh.default.gc_thresh3=${wanted}`,
  )
}

export async function crowd(bench: Bench): Promise<Figure[]> {
  const { machines, program, say } = bench
  checkNeighbours(machines)
  const token = await newToken(program, FOUNDERS, 'bench')
  const config = configuration({ token, distribution: 'none', vpn: { mode: 'none' }, more: { settle: '2s' } })
  const lab = await createLab({ name: 'bench', hosts: FOUNDERS, config, program })
  try {
    // Real servers have a CPU to themselves.
    lab.hosts.forEach(lab.favour)
    const from = performance.now()
    await Promise.all(lab.hosts.map((host) => host.startDaemon()))
    await untilIn(lab.hosts)
    while (lab.hosts.length < machines) {
      const host = await lab.addHost()
      await host.startDaemon()
      // Starting the next one earlier would slow both down.
      await host.untilStatus('it is ready', ({ self }) => self.stage === 'ready', PATIENCE_MS)
      if (lab.hosts.length % 10 === 0) say(`${lab.hosts.length} of ${machines} machines are in`)
    }
    await untilIn(lab.hosts)
    const formedS = (performance.now() - from) / 1_000
    say(`all ${machines} are ready after ${Math.round(formedS)} s: settling, measuring`)
    await sleep(SETTLE_MS)
    return [
      { name: `crowd, N=${machines}: start to all ready`, unit: 's', samples: [formedS], target: null },
      ...(await costsOf(lab.hosts, machines)),
    ]
  } finally {
    await lab.destroy()
  }
}

/** Asks one after another, because a status grows with the cluster. */
async function untilIn(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) {
    await until(
      `${host.name} in a cluster of ${hosts.length}`,
      async () => {
        const status = await host.status()
        const alive = status?.nodes.filter((node) => node.alive && node.role !== 'pending') ?? []
        return status?.self.stage === 'ready' && alive.length === hosts.length
      },
      { timeoutMs: PATIENCE_MS, everyMs: LOOK_MS, describe: () => host.log().slice(-2_000) },
    )
  }
}

async function costsOf(hosts: readonly LabHost[], machines: number): Promise<Figure[]> {
  const leader = (await hosts[0]?.status())?.cluster.leader
  const leading: boolean[] = []
  for (const host of hosts) leading.push((await host.status())?.self.id === leader)
  const books = (): { readonly cpu: number; readonly bytes: number }[] =>
    hosts.map((host) => ({
      cpu: cpuSeconds(host.daemonPid ?? 0),
      bytes: (host.bytes()?.sent ?? 0) + (host.bytes()?.received ?? 0),
    }))
  const before = books()
  const from = performance.now()
  await sleep(MEASURE_MS)
  const after = books()
  const seconds = (performance.now() - from) / 1_000
  const costs = hosts.map((host, i) => ({
    cpu: (((after[i]?.cpu ?? 0) - (before[i]?.cpu ?? 0)) / seconds) * 100,
    wire: ((after[i]?.bytes ?? 0) - (before[i]?.bytes ?? 0)) / 1_000 / seconds,
    rss: memory(host.daemonPid ?? 0).rss,
    connections: connectionsOf(host.daemonPid ?? 0),
  }))
  const figures = [
    ['connections', 'each', 'connections'],
    ['sent and received', 'kB/s', 'wire'],
    ['CPU of a daemon', '% of a core', 'cpu'],
    ['RSS of a daemon', 'MiB', 'rss'],
  ] as const
  return figures.flatMap(([name, unit, key]) =>
    [false, true].map((leads) => ({
      name: `crowd, N=${machines}: ${name}${leads ? ', the leader' : ''}`,
      unit,
      samples: costs.filter((_, i) => leading[i] === leads).map((cost) => cost[key]),
      target: null,
    })),
  )
}

/** State 01 is an open connection; 1F0A is port 7946. */
const connectionsOf = (pid: number): number =>
  readFileSync(`/proc/${pid}/net/tcp`, 'utf8')
    .split('\n')
    .filter((line) => / 01 /.test(line) && /:1F0A /.test(line)).length
