/** Refuses commands that cannot be undone unless a backup works (rule 35 of docs/protocol.md). */
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { Explanation } from '../../core/base/problem.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { rotationBlockedRefusal } from '../../core/plan/changes/commands.ts'
import { type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { Plan } from '../../core/plan/plan.ts'
import { type Backups, explainBackupError } from './backups.ts'
import { backupBeforeReplacingRollout, hasOwnDatastore } from './core/rollout-backup.ts'

type GuardingBackups = Pick<Backups, 'beforeChange' | 'beforeRotation'> & {
  /** Throws unless another machine, which is a server, can make a backup. */
  tryOnServers(): Promise<void>
}

const KEEP_OLD_TOKEN = 'Keep the old token until `muster snapshot list` shows a new backup'

/** Sends a command. An agent cannot make a backup, so it asks the servers for the trial before a rotation. */
export async function sendWithBackup(
  command: Command,
  { plan, self }: { readonly plan: Plan | null; readonly self: NodeId },
  backups: GuardingBackups,
  send: (command: Command) => Promise<CommandAnswer>,
): Promise<CommandAnswer> {
  if (plan === null || !hasOwnDatastore(plan)) return send(command)

  const hasDatastore = plan.datastore.members.includes(self)
  if (command.verb === 'rotate') return rotate(plan, hasDatastore, backups, () => send(command))
  if (!hasDatastore) return send(command)

  const next = command.verb === 'config' ? command.settings.k3s : null
  const backup = next ? backupBeforeReplacingRollout(plan, next) : null
  try {
    if (backup !== null) await backups.beforeChange(backup)
  } catch (error) {
    const { message, hint } = explainFailure(error)
    return refusedAnswer(
      `the version cannot change, because the datastore could not be backed up first: ${message}`,
      `${hint}. You can still change other settings, or run \`muster rollout rollback --settings\``,
    )
  }
  return send(command)
}

async function rotate(
  plan: Plan,
  hasDatastore: boolean,
  backups: GuardingBackups,
  send: () => Promise<CommandAnswer>,
): Promise<CommandAnswer> {
  // The leader would refuse too, and this reason is more useful than that of a failed backup.
  const busy = isKubernetes(plan.settings.distribution) ? rotationBlockedRefusal(plan) : null
  if (busy !== null) return refusedAnswer(busy.refused, busy.hint, busy.later)

  let saveAndReport = async (): Promise<string> => KEEP_OLD_TOKEN
  try {
    if (hasDatastore) saveAndReport = await backups.beforeRotation()
    else await backups.tryOnServers()
  } catch (error) {
    const { message, hint } = explainFailure(error)
    const [who, alternative] = hasDatastore
      ? ['this server', ', or run the command on another server']
      : ['the servers', '']
    return refusedAnswer(
      `the tokens were not rotated, because ${who} cannot back up the datastore: ${message}`,
      `${hint}${alternative}. If the token was stolen, \`muster config set admission approve\` keeps new machines out meanwhile`,
    )
  }

  const answer = await send()
  return answer.ok ? { ...answer, message: `${answer.message}. ${await saveAndReport()}` } : answer
}

export const explainFailure = (error: unknown): Explanation =>
  explainBackupError(error) ?? { message: errorText(error), hint: 'fix that error' }
