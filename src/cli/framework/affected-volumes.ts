/** Lists the volumes that a command affects, for its confirmation prompt. */

import type { Volume } from '../../core/status/apps/volumes.ts'
import { hasKubernetes, type StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'

export const VOLUMES_UNKNOWN = 'Kubernetes is unreachable, so it is not known which volumes this affects.'

export function nullIfUnanswered(error: unknown): null {
  if (error instanceof DaemonApiError || error instanceof NoDaemonError) return null
  throw error
}

/** Returns the cluster's volumes, or null if the daemon or Kubernetes does not answer. */
export const readClusterVolumes = async (
  client: Pick<DaemonClient, 'volumes'>,
  status: StatusDocument,
): Promise<readonly Volume[] | null> =>
  hasKubernetes(status) ? await client.volumes().catch(nullIfUnanswered) : []
