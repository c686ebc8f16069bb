/** Builds the status problems for overdue backups and for missing copies. */
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupError } from './backup-errors.ts'

/** The note shown in the status if datastore backups are off because an older muster release formed the cluster. */
export const UNSCHEDULED: HostProblem = {
  code: 'backup.unscheduled',
  severity: 'info',
  message:
    'the datastore has no regular backups: this cluster was created before muster enabled them by default',
  hint: 'add `muster: {backups: {every: 24h}}` to the configuration on all servers, or set `every: 0s` to hide this message',
}

/**
 * Builds the status problems of datastore backups.
 * @param lateMs null if no backup is overdue; otherwise the age of the newest backup, or Infinity if there is none
 */
export function backupProblems(
  lateMs: number | null,
  failure: string | null,
  lacking: ReadonlyMap<{ readonly name: string }, ReadonlyMap<string, BackupError>>,
): HostProblem[] {
  const why = failure === null ? '' : `: ${failure}`
  const age = lateMs === null || lateMs === Number.POSITIVE_INFINITY ? null : Math.floor(lateMs / 3_600_000)
  return [
    ...(lateMs === null
      ? []
      : [
          {
            code: 'backup.too-old',
            severity: 'warning',
            message: `${age === null ? 'there is no backup of the datastore' : `the newest backup of the datastore is ${age} h old`}, and a scheduled backup is overdue${why}`,
            hint: '`muster snapshot save` makes a backup now, or shows why it fails',
          } as const,
        ]),
    ...[...lacking].flatMap(([{ name }, lacks]): HostProblem[] => {
      const [error] = lacks.values()
      const names = [...lacks.keys()]
      return error === undefined
        ? []
        : [
            {
              code: `backup.not-copied.${name}`,
              severity: 'warning',
              message: `muster cannot copy backups to ${name}, which is missing ${names.length === 1 ? names[0] : `${names.length} of them`}: ${error.message}`,
              hint: `${error.hint}; muster then copies the missing backups automatically`,
            },
          ]
    }),
  ]
}
