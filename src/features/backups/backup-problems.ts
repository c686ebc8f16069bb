/** Builds the status problems for overdue backups and for missing copies. */
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupError } from './backup-errors.ts'

/** The note shown in the status if datastore backups are off because an older muster release formed the cluster. */
export const UNSCHEDULED_PROBLEM: HostProblem = {
  code: 'backup.unscheduled',
  message:
    'the datastore has no regular backups: this cluster was created before muster enabled them by default',
  hint: 'add `muster: {backups: {every: 24h}}` to the configuration on all servers, or set `every: 0s` to hide this message',
}

/**
 * Builds the status problems of datastore backups.
 * @param overdueAgeMs null if no backup is overdue; otherwise the age of the newest backup, or Infinity if none exists
 */
export function backupProblems(
  overdueAgeMs: number | null,
  failure: string | null,
  missingCopies: ReadonlyMap<{ readonly name: string }, ReadonlyMap<string, BackupError>>,
): HostProblem[] {
  const failureSuffix = failure === null ? '' : `: ${failure}`
  const ageHours =
    overdueAgeMs === null || overdueAgeMs === Number.POSITIVE_INFINITY
      ? null
      : Math.floor(overdueAgeMs / 3_600_000)

  return [
    ...(overdueAgeMs === null
      ? []
      : [
          {
            code: 'backup.too-old',
            message: `${ageHours === null ? 'there is no backup of the datastore' : `the newest backup of the datastore is ${ageHours} h old`}, and a scheduled backup is overdue${failureSuffix}`,
            hint: '`muster snapshot save` makes a backup now, or shows why it fails',
          } as const,
        ]),
    ...[...missingCopies].flatMap(([{ name }, errorsByBackup]): HostProblem[] => {
      const [error] = errorsByBackup.values()
      const names = [...errorsByBackup.keys()]
      return error === undefined
        ? []
        : [
            {
              code: `backup.not-copied.${name}`,
              message: `muster cannot copy backups to ${name}, which is missing ${names.length === 1 ? names[0] : `${names.length} of them`}: ${error.message}`,
              hint: `${error.hint}; muster then copies the missing backups automatically`,
            },
          ]
    }),
  ]
}
