/** Finds the Longhorn volumes that would lose their last replica with a machine (rule 33 of docs/protocol.md). */
import { joinNames } from '../../core/base/join-names.ts'
import type { DepartingData } from '../../core/membership/departure-data.ts'
import type { Volume } from '../../core/status/apps/volumes.ts'

/** @param stayingMachines the reachable machines that stay in the cluster */
export function lastReplicas(
  volumes: readonly Volume[],
  machine: string,
  stayingMachines: readonly string[],
): DepartingData[] {
  const endangered = volumes.filter(
    ({ replicas = [] }) =>
      replicas.includes(machine) && !stayingMachines.some((name) => replicas.includes(name)),
  )
  if (endangered.length === 0) return []

  return [
    {
      state: 'at-risk',
      message: `${machine} has the last good replica of ${joinNames(endangered.map(({ claim, name }) => claim ?? name))}`,
      hint: `wait until Longhorn has rebuilt another replica. To move the replicas off this machine, run \`kubectl -n longhorn-system patch nodes.longhorn.io ${machine} --type merge -p '{"spec":{"allowScheduling":false,"evictionRequested":true}}'\`. If a volume is no longer needed, delete its claim`,
    },
  ]
}
