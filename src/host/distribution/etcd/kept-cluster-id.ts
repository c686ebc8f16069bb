/**
 * Warns if a restore failed to give etcd a new cluster ID, because old members could then overwrite the restored data.
 */
import { join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import type { Marker } from '../marker.ts'

const noteOf = (state: string, { epoch }: Marker): string => join(state, `cluster-id-kept-${epoch}`)

export const noteKeptClusterId = (state: string, restored: Marker, why: string): Promise<void> =>
  writeDurably(noteOf(state, restored), why)

/**
 * Returns a warning if a restore could not change etcd's cluster ID and a server has not rejoined yet. That server's
 * old data could overwrite the restored data.
 */
export async function keptClusterIdWarning(
  state: string,
  order: KubernetesOrder,
): Promise<HostProblem | null> {
  const joined = new Set([order.self, ...order.members].map(({ id }) => id))
  const missing = order.servers.filter(({ id }) => !joined.has(id)).map(({ name }) => name)
  const why = missing.length === 0 ? null : await readIfExists(noteOf(state, order))
  if (why === null) return null
  return {
    code: 'datastore.cluster-id-kept',
    severity: 'warning',
    message: `muster could not give the restored datastore a new cluster ID (${why}), so the old data on ${missing.join(', ')} could overwrite the restored data`,
    hint: 'wait until all servers have rejoined, which clears this warning. Then check that the cluster has the backup’s data, and repeat the restore if it does not',
  }
}
