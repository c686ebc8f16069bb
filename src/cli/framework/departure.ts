/**
 * Shows the effects of taking a machine out of the cluster, before the user confirms. The daemon enforces the checks.
 */

import type { DataOverrides } from '../../core/membership/departure-data.ts'
import type { DepartureKind } from '../../core/membership/vetoes.ts'
import { hasKubernetes, type StatusDocument, type StatusNode } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { CliError } from './errors.ts'
import { cannotTellError, queryDaemon } from './query-daemon.ts'

export const ALLOW_UNCHECKED_HELP =
  'continue even if a safety check cannot tell, except the check of volumes and backups'

export const ACCEPT_DATA_LOSS_HELP =
  'continue even if some data exists only on the machine, and give that data up'

export const DEPARTURE_HELP = `
First, muster backs up the machine's volumes, and hands the backups that it stores over to the servers that stay. If that
is impossible, the command stops and names the data that would be lost. An unreachable machine leaves at once.
`

const DATA_UNKNOWN =
  'The daemon cannot tell now which data exists only on this machine. It checks again before the machine leaves.'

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
  const reply = await queryDaemon(() =>
    client.checkDeparture({ kind, node: id, allowUnchecked, acceptDataLoss }),
  )

  if (reply.kind === 'answered') {
    const { ok, message, hint, effects } = reply.value
    if (!ok) throw new CliError('MUSTER_E_REFUSED', message, hint ?? '')
    return effects.map((effect) => `- ${sanitizeText(effect)}`)
  }
  if (!hasKubernetes(status)) return []

  // An erasure cannot be undone, so the user must have seen its effects.
  if (kind === 'erase' && !acceptDataLoss)
    throw cannotTellError('some data exists only on this machine', reply.error)
  return [DATA_UNKNOWN]
}
