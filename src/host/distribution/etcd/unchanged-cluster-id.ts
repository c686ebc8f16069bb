/**
 * Warns if a restore failed to give etcd a new cluster ID, because old members could then overwrite the restored data.
 */
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import type { Marker } from '../marker.ts'

const recordPath = (stateDirectory: string, { epoch }: Marker): string =>
  join(stateDirectory, `cluster-id-kept-${epoch}`)

/** Records on disk why a restore could not change the cluster ID. */
export const recordUnchangedClusterId = (
  stateDirectory: string,
  restored: Marker,
  reason: string,
): Promise<void> => writeDurably(recordPath(stateDirectory, restored), reason)

/**
 * Returns a warning if a restore could not change etcd's cluster ID and a server has not rejoined yet. That server's
 * old data could overwrite the restored data.
 */
export async function unchangedClusterIdWarning(
  stateDirectory: string,
  spec: KubernetesSpec,
): Promise<HostProblem | null> {
  const joinedIds = new Set([spec.self, ...spec.members].map(({ id }) => id))
  const missingServers = spec.servers.filter(({ id }) => !joinedIds.has(id)).map(({ name }) => name)
  const reason = missingServers.length === 0 ? null : await readIfExists(recordPath(stateDirectory, spec))
  if (reason === null) return null

  return {
    code: 'datastore.cluster-id-kept',
    message: `muster could not give the restored datastore a new cluster ID (${reason}), so the old data on ${missingServers.join(', ')} could overwrite the restored data`,
    hint: 'wait until all servers have rejoined, which clears this warning. Then check that the cluster has the backup’s data, and repeat the restore if it does not',
  }
}
