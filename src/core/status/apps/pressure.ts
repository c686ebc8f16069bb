/** Explains the kubelet's pressure conditions, and names the pods that were evicted or killed for lack of resources. */
import { joinNames } from '../../base/join-names.ts'
import { type AppNode, fullName, type Pressure, type WorkloadIndex } from './workloads.ts'

const LISTED_MACHINES_MAX = 8
const RESOURCES: Readonly<Record<Pressure, string>> = {
  DiskPressure: 'disk',
  MemoryPressure: 'memory',
  PIDPressure: 'PID',
}

/** Returns a phrase that follows the machine's name, or null if the machine is not under pressure. */
export function pressureText(node: AppNode | undefined): string | null {
  if (node === undefined || node.pressures.length === 0) return null
  const resources = joinNames(node.pressures.map((type) => RESOURCES[type]))
  return `is under ${resources} pressure; by default, Kubernetes ends that 5 min after enough is free again`
}

/** Returns one line for each machine under pressure, with the pods that its kubelet has evicted. */
export const listPressures = ({ workingNodes, snapshot }: WorkloadIndex): string[] =>
  workingNodes
    .filter(({ pressures }) => pressures.length > 0)
    .slice(0, LISTED_MACHINES_MAX)
    .map((node) => {
      const { pods = [], evictions = [] } = snapshot.placement ?? {}
      const evicted = [...evictions, ...pods.filter(({ failure }) => failure?.startsWith('Evicted'))]
      const names = new Set(evicted.filter(({ machine }) => machine === node.name).map(fullName))
      return `${node.name} ${pressureText(node)}${names.size === 0 ? '' : `. Evicted: ${joinNames([...names])}`}`
    })

/** Longer than the kubelet's longest restart back-off, so that a pod that keeps leaking stays listed. */
const OOM_KILL_WINDOW_MS = 10 * 60_000

/** Returns one line for each machine with recent OOM kills. The kubelet's lease supplies that machine's current time. */
export const listOomKills = ({ workingNodes, snapshot }: WorkloadIndex): string[] =>
  workingNodes
    .flatMap(({ name, renewedAt }) => {
      const isRecent = (killedAt: number): boolean =>
        renewedAt !== null && renewedAt - killedAt < OOM_KILL_WINDOW_MS

      const killedPods = (snapshot.placement?.pods ?? []).filter(
        (pod) => pod.machine === name && pod.oomKills.some(isRecent),
      )
      return killedPods.length === 0
        ? []
        : `${name}: the kernel killed ${joinNames(killedPods.map(fullName))}`
    })
    .slice(0, LISTED_MACHINES_MAX)
