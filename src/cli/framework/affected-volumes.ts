/** Lists the volumes that a command affects, for its confirmation prompt. */

import type { Volume } from '../../core/status/apps/volumes.ts'
import { hasKubernetes, type StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { queryDaemon } from './query-daemon.ts'

export const VOLUMES_UNKNOWN = 'Kubernetes is unreachable, so it is not known which volumes this affects.'

/** Returns the cluster's volumes, or null if the daemon or Kubernetes does not answer. */
export async function readClusterVolumes(
  client: Pick<DaemonClient, 'volumes'>,
  status: StatusDocument,
): Promise<readonly Volume[] | null> {
  if (!hasKubernetes(status)) return []
  const reply = await queryDaemon(() => client.volumes())
  return reply.kind === 'answered' ? reply.value : null
}
