/** Lets an agent ask the servers for a trial backup before a token rotation (rule 35 of docs/protocol.md). */
import * as z from 'zod'
import type { Explanation } from '../../core/base/problem.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import type { NamedNode, QueryPeer } from '../../host/net/rpc/peers.ts'
import { BackupError } from './backup-errors.ts'
import { explainFailure } from './guard-commands.ts'

const TEXT_LENGTH_MAX = 500
const textSchema = z.string().max(TEXT_LENGTH_MAX)

const TRIAL_BACKUP_CALL = peerCall({
  about: 'trial-backup',
  request: z.object({}),
  item: z.object({ failure: z.object({ message: textSchema, hint: textSchema }).nullable() }),
  timeoutMs: 120_000,
})

const STATUS_HINT = 'check the servers with `muster status`'

/** Concurrent requests share one trial, so that an agent cannot fill the queue in which real backups wait. */
export function serveTrialBackup(
  tryBackup: () => Promise<unknown>,
  withoutSecrets: (text: string) => string,
): PeerCallHandler {
  const toSendable = (text: string): string => withoutSecrets(text).slice(0, TEXT_LENGTH_MAX)
  let trial: Promise<Explanation | null> | null = null

  return handleCall(TRIAL_BACKUP_CALL, async () => {
    trial ??= tryBackup()
      .then(() => null, explainFailure)
      .finally(() => {
        trial = null
      })
    const failure = await trial
    return [{ failure: failure && { message: toSendable(failure.message), hint: toSendable(failure.hint) } }]
  })
}

/** Throws unless one of the servers can make a backup. */
export async function requireTrialBackup(ask: QueryPeer, servers: readonly NamedNode[]): Promise<void> {
  if (servers.length === 0) throw new BackupError('no server is reachable', STATUS_HINT)

  let firstError: BackupError | null = null
  for (const { id, name } of servers) {
    const answer = await itemFrom(ask, id, TRIAL_BACKUP_CALL, {})
    if (answer?.failure === null) return

    const { message, hint } = answer?.failure ?? { message: 'it does not answer', hint: STATUS_HINT }
    firstError ??= new BackupError(`${name}: ${message}`, hint)
  }
  if (firstError !== null) throw firstError
}
