/** Decides whether `muster dashboard` starts with the list of clusters or with a single cluster. */
import type { DaemonClient } from '../../../host/api/client.ts'

/**
 * Whether the dashboard opens with the list of clusters, rather than with a single cluster.
 * @param current the cluster selected with `muster context use`, if any
 */
export async function showsClusterList(
  contextCount: number,
  current: string | null,
  localDaemon: () => Pick<DaemonClient, 'status'>,
): Promise<boolean> {
  if (current !== null) return contextCount > 1
  if (contextCount === 0) return false
  // If a local daemon responds, default to its cluster, as every other command does.
  return await localDaemon()
    .status()
    .then(
      () => false,
      () => true,
    )
}
