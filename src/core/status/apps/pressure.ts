/** Explains the kubelet's pressure conditions, which keep new pods off a machine even after their cause has ended. */
import { joinNames } from '../../base/join-names.ts'
import { type AppNode, fullName, type Pressure, type WorkloadIndex } from './workloads.ts'

const LINES_MAX = 8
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
export const pressuresOf = ({ working, read }: WorkloadIndex): string[] =>
  working
    .filter(({ pressures }) => pressures.length > 0)
    .slice(0, LINES_MAX)
    .map((node) => {
      const evicted = (read.placement?.pods ?? []).filter(
        ({ machine, failure }) => machine === node.name && failure?.startsWith('Evicted'),
      )
      const pods = evicted.length === 0 ? '' : `. Evicted: ${joinNames(evicted.map(fullName))}`
      return `${node.name} ${pressureText(node)}${pods}`
    })
