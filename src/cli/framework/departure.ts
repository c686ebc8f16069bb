/**
 * Shows the effects of taking a machine out of the cluster, before the user confirms. The daemon enforces the checks.
 */

import { departureRefusal } from '../../core/membership/vetoes.ts'
import type { CommandAnswer } from '../../core/plan/commands.ts'
import type { Departure } from '../../core/status/apps/volumes.ts'
import {
  lastReplicaVeto,
  unknownVolumesVeto,
  volumeDepartureWarnings,
} from '../../core/status/apps/volumes.ts'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { readClusterVolumes, VOLUMES_UNKNOWN } from './affected-volumes.ts'
import { CliError } from './errors.ts'
import { queryDaemon } from './query-daemon.ts'

export const ALLOW_UNCHECKED_HELP = 'continue even if muster cannot check whether data would be lost'

const WARNINGS_UNKNOWN =
  'The daemon cannot tell whether this leaves an encrypted disk unprotected. If you use disk_encryption, check `muster status` afterwards.'

/** Asks the daemon for warnings to show before machines leave the cluster. `leaving` lists their node IDs or names. */
export async function fetchDepartureWarnings(
  client: DaemonClient,
  leaving: readonly string[],
): Promise<string[]> {
  if (leaving.length === 0) return []
  const reply = await queryDaemon(() => client.departureWarnings({ leaving: leaving.join(',') }))
  return reply.kind === 'answered' ? reply.value.warnings.map(sanitizeText) : [WARNINGS_UNKNOWN]
}

/**
 * Describes the volumes of a machine that is about to leave.
 * @throws CliError if the daemon would not let it leave
 */
export async function previewDeparture(
  client: DaemonClient,
  status: StatusDocument,
  kind: Departure,
  { id, name }: Pick<StatusNode, 'id' | 'name'>,
  allowUnchecked = false,
): Promise<string[]> {
  const volumes = await readClusterVolumes(client, status)
  if (kind !== 'revoke') {
    // A fallback for daemons up to 0.3.0, which do not have this check: refuse to let a machine leave if it has the
    // last replica of a volume.
    const checkLocally = (): CommandAnswer | null => {
      const reachableNames = status.nodes.flatMap((node) =>
        node.alive && node.role !== 'pending' ? node.name : [],
      )
      const veto = volumes
        ? lastReplicaVeto(volumes, name, reachableNames)
        : kind === 'erase' && unknownVolumesVeto(name)
      return departureRefusal(veto ? [veto] : [], allowUnchecked)
    }

    const reply = await queryDaemon(() => client.checkDeparture({ kind, node: id, allowUnchecked }))
    // A daemon that cannot tell now repeats its own check when it receives the command.
    const answer = reply.kind === 'answered' ? reply.value : checkLocally()
    if (answer?.ok === false) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint ?? '')
  }

  return volumes === null ? [VOLUMES_UNKNOWN] : volumeDepartureWarnings(volumes, name, kind)
}
