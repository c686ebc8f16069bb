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

export async function volumeLines(
  client: Pick<DaemonClient, 'volumes'>,
  status: StatusDocument,
  describe: (volumes: readonly Volume[]) => string[],
): Promise<string[]> {
  if (!hasKubernetes(status)) return []
  const volumes = await client.volumes().catch(nullIfUnanswered)
  return volumes === null ? [VOLUMES_UNKNOWN] : describe(volumes)
}
