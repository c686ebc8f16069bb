/**
 * Shows the effects of taking a machine out of the cluster, before the user confirms. The daemon enforces the checks.
 */

import type { DataOverrides } from '../../core/membership/departure-data.ts'
import type { DepartureKind } from '../../core/membership/vetoes.ts'
import { hasKubernetes, type StatusDocument, type StatusNode } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { CliError } from './errors.ts'
import { queryDaemon } from './query-daemon.ts'

export const ALLOW_UNCHECKED_HELP =
  'continue even if a safety check cannot tell, except the check of volumes and backups'

export const ACCEPT_DATA_LOSS_HELP =
  'continue even if some data exists only on the machine, and give that data up'

export const DEPARTURE_HELP = `
First, muster backs up the machine's volumes, and hands the backups that it stores over to the servers that stay. If that
is impossible, the command stops and names the data that would be lost. An unreachable machine leaves at once.
`

const DATA_UNKNOWN =
  'The daemon cannot tell which data exists only on this machine. Up to muster 0.9.0, it does not save that data either.'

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
 * Describes what becomes of the data on a machine that is about to leave.
 * @throws CliError if the daemon would not let it leave
 */
export async function previewDeparture(
  client: DaemonClient,
  status: StatusDocument,
  kind: DepartureKind,
  { id }: Pick<StatusNode, 'id'>,
  { allowUnchecked, acceptDataLoss }: DataOverrides,
): Promise<string[]> {
  const request = { kind, node: id, allowUnchecked, ...(acceptDataLoss && { acceptDataLoss }) }
  const reply = await queryDaemon(() => client.checkDeparture(request))

  // A daemon that cannot tell now repeats its own check when it receives the command.
  const answer = reply.kind === 'answered' ? reply.value : null
  if (answer?.ok === false) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint ?? '')
  if (answer?.effects !== undefined) return answer.effects.map((effect) => `- ${sanitizeText(effect)}`)
  if (!hasKubernetes(status)) return []

  // A daemon up to 0.9.0 would erase the machine without saving its data.
  if (kind === 'erase' && !acceptDataLoss) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      'the daemon cannot tell which data exists only on this machine; nothing was changed',
      'update muster on the servers and try again, or add --accept-data-loss to give up this data',
    )
  }
  return [DATA_UNKNOWN]
}
