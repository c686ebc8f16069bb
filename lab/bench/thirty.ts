/** Forms a cluster of thirty machines with the mesh and without Kubernetes, and measures it while it is idle. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../machines/host.ts'
import { isMeshed, isReady, type LabView } from '../machines/view.ts'
import { type Figure, figureOf, inSeconds } from './figure.ts'
import { cpuSeconds, daemonProcesses, residentMiB } from './process-cost.ts'
import { type Bench, type Setting, SHORT_SETTLE, startAll, withLab } from './setting.ts'

const MACHINES = 30
const TIMEOUT_MS = 600_000

/** Prints each address in the arguments that does not answer through the mesh. */
const LIST_UNREACHABLE = 'for ip; do ping -c 1 -W 5 -I muster0 "$ip" >/dev/null || echo "$ip"; done'

const isFormed = (view: LabView): boolean => isReady(view, MACHINES) && isMeshed(view, MACHINES)

export function thirtyMachines(bench: Bench): Promise<Figure[]> {
  return withLab(bench, MACHINES, 'none', (setting) => measure(bench, setting), { more: SHORT_SETTLE })
}

async function measure({ idleSeconds, say }: Bench, setting: Setting): Promise<Figure[]> {
  const { lab, watch } = setting
  await startAll(setting)
  const formationMs = await watch.until('a complete mesh', isFormed, TIMEOUT_MS)
  const statuses = [...watch.view.values()]
  const firstTerm = Math.max(...statuses.map(({ cluster }) => cluster.term))
  const meshAddresses = statuses.flatMap(({ self }) => self.address ?? [])
  say(`${MACHINES} machines are ready after ${formationMs / 1_000} s`)

  // Status requests cost more than the idle work, and a new daemon still compiles code and shrinks its heap.
  watch.stop()
  await sleep(idleSeconds * 1_000)
  const cpuPercentages = await Promise.all(lab.hosts.map((host) => cpuPercentOf(host, idleSeconds)))
  const memoryMiB = lab.hosts.map(residentMiB)

  const finalStatuses = await Promise.all(lab.hosts.map((host) => host.status()))
  const unreadyCount = finalStatuses.filter((status) => status?.self.stage !== 'ready').length
  const lastTerm = Math.max(...finalStatuses.map((status) => status?.cluster.term ?? firstTerm))
  let unreachableCount = 0
  for (const host of lab.hosts) {
    const { stdout } = await host.exec(['sh', '-c', LIST_UNREACHABLE, 'sh', ...meshAddresses], {
      timeoutMs: TIMEOUT_MS,
    })
    unreachableCount += stdout.split('\n').filter((line) => line !== '').length
  }

  const name = `${MACHINES} machines`
  return [
    inSeconds(`${name}: start to mesh`, [formationMs / 1_000]),
    figureOf(`${name}: idle CPU of muster`, '% of a core', cpuPercentages),
    figureOf(`${name}: memory`, 'MiB', memoryMiB),
    figureOf(`${name}: elections while idle`, 'terms', [lastTerm - firstTerm], 1),
    figureOf(`${name}: not ready afterwards`, 'machines', [unreadyCount], 1),
    figureOf(`${name}: failed pings between all pairs`, 'pings', [unreachableCount], 1),
  ]
}

/** Measures the daemon and its child processes, except wireguard-go, in per cent of one core. */
async function cpuPercentOf(host: LabHost, seconds: number): Promise<number> {
  const wireguard = await host.processes('wireguard-go')
  const usedSeconds = (): number => cpuSeconds(daemonProcesses(host, wireguard), 'with children')
  const before = usedSeconds()
  await sleep(seconds * 1_000)
  return (100 * (usedSeconds() - before)) / seconds
}
