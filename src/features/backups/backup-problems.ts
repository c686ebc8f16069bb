/** Problems in the status: no recent backup, or destinations that lack some. */
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupError } from './backup-errors.ts'

/** For clusters older than daily backups. */
export const UNSCHEDULED: HostProblem = {
  code: 'backup.unscheduled',
  severity: 'info',
  message: 'the datastore has no regular backups: this cluster is older than muster’s automatic ones',
  hint: 'write `muster: {backups: {every: 24h}}` into the configuration of all servers, or `every: 0s` to hide this message',
}

/** @param lateMs age of the newest backup; infinite: none; null: recent enough */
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
            message: `${age === null ? 'there is no backup of the datastore' : `the newest backup of the datastore is ${age} h old`}, though one was due${why}`,
            hint: '`muster snapshot save` makes one now, or says what prevents it',
          } as const,
        ]),
    ...[...lacking].flatMap(([{ name }, lacks]): HostProblem[] => {
      const [fault] = lacks.values()
      const names = [...lacks.keys()]
      return fault === undefined
        ? []
        : [
            {
              code: `backup.not-copied.${name}`,
              severity: 'warning',
              message: `muster cannot copy backups to ${name}, which lacks ${names.length === 1 ? names[0] : `${names.length} of them`}: ${fault.message}`,
              hint: `${fault.hint}; muster then copies the missing backups by itself`,
            },
          ]
    }),
  ]
}
