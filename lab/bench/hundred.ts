/** Starts a hundred daemons together, without the mesh or Kubernetes. On two cores, this overloads all of them. */
import { readFileSync } from 'node:fs'
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import { type Figure, figureOf, inSeconds } from './figure.ts'
import { cpuSeconds, daemonProcesses } from './process-cost.ts'
import { type Bench, withLab } from './setting.ts'

const MACHINES = 100
const TARGET_SECONDS = 300
const TIMEOUT_MS = 900_000
const POLL_INTERVAL_MS = 2_000
const NEIGHBOUR_LIMIT_PATH = '/proc/sys/net/ipv4/neigh/default/gc_thresh3'

export async function hundredMachines(bench: Bench): Promise<Figure[]> {
  // All network namespaces share the kernel's neighbour table.
  const neighbours = MACHINES * MACHINES
  if (Number(readFileSync(NEIGHBOUR_LIMIT_PATH, 'utf8')) < neighbours) {
    bench.say(`skipped, because it needs \`sysctl net.ipv4.neigh.default.gc_thresh3=${neighbours}\``)
    return []
  }
  return await withLab(bench, MACHINES, 'none', ({ lab }) => measure(lab.hosts), { vpn: { mode: 'none' } })
}

async function measure(hosts: readonly LabHost[]): Promise<Figure[]> {
  const startedAt = performance.now()
  await Promise.all(hosts.map((host) => host.startDaemon()))

  // Ask only one machine, because a hundred status requests would cost more CPU time than forming the cluster.
  let readyCount = 0
  const areAllReady = async (): Promise<boolean> => {
    const status = await hosts[0]?.status()
    readyCount = status?.nodes.filter(({ alive, stage }) => alive && stage === 'ready').length ?? 0
    return readyCount === MACHINES
  }
  await until(`${MACHINES} ready machines`, areAllReady, {
    timeoutMs: TIMEOUT_MS,
    everyMs: POLL_INTERVAL_MS,
    describe: () => `${readyCount} are ready`,
  })
  const seconds = (performance.now() - startedAt) / 1_000
  const cpuTimes = hosts.map((host) => cpuSeconds(daemonProcesses(host, []), 'with children'))

  const name = `${MACHINES} machines`
  return [
    inSeconds(`${name}: start to one ready cluster`, [seconds], TARGET_SECONDS),
    figureOf(`${name}: CPU time of a daemon until then`, 's', cpuTimes),
  ]
}
