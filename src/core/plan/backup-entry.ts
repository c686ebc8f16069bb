/**
 * Records a manual backup in the cluster history. Every voter must compute the same history entry, so a command of its
 * own would need a new format level. The entry is therefore a `config` command without settings, whose reason names the
 * backup. The reason of a command that does change settings begins with their names.
 */
import type { Command } from './commands.ts'
import type { Plan } from './plan.ts'

export const NO_CHANGE_COMMAND = { verb: 'config', settings: {}, acceptDowntime: false } satisfies Command

const REASON_PREFIX = 'saved the backup '

export const backupReason = (name: string, why: string | undefined): string =>
  `${REASON_PREFIX}${name}${why === undefined ? '' : `; ${why}`}`

/** Returns the cause that users see for a history entry, which is `backed-up` for the entry of a backup. */
export const displayedCause = ({ cause, by }: Plan['history'][number]): string =>
  cause === 'configured' && by?.why?.startsWith(REASON_PREFIX) ? 'backed-up' : cause
