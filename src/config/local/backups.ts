/** Reads `muster.backups:`, which each machine takes from its own configuration. Its `s3` overrides the cluster's bucket. */
import { existsSync, statSync } from 'node:fs'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import { s3KeysWarning } from '../../host/base/s3/s3-keys.ts'
import { resolveRelativeToFile } from '../reading/config-files.ts'
import { readableSecretWarning } from '../reading/secrecy.ts'
import { DAY_MS, defaultBucketRegion } from './backup-keys.ts'
import type { FileInputs } from './optional-files.ts'

export interface BackupSettings {
  /** The backup schedule, or null if none is configured. */
  readonly schedule: BackupSchedule | null
  /** True if `backups.every` is not configured, so that the default backup schedule applies. */
  readonly usesDefault: boolean
  /** The number of backups to retain. Scheduled and manual backups are counted separately. */
  readonly keep: number
  /**
   * True in a temporary cluster that tests restoring the production cluster's backups. It writes nothing to the backup
   * directory or S3 bucket, because those belong to the production cluster.
   */
  readonly isDrill: boolean
  /** A directory that receives a copy of each backup, such as a network mount. */
  readonly folder: string | null
  /** Whether nothing is written to a folder that a reboot would erase. `allow_ephemeral` turns this off. */
  readonly refusesVolatileFolder?: boolean
  readonly s3: { readonly address: string; readonly region: string; readonly credentialsFile: string } | null
}

/** The default number of backups to keep: a week of daily backups, plus one for the backup that is being written. */
const DEFAULT_RETENTION_COUNT = 8

export function readBackupSettings({ muster, errors, optionalFiles }: FileInputs): BackupSettings {
  const {
    every: configuredIntervalMs,
    at: timeOfDayMs,
    keep,
    drill,
    folder,
    s3,
    s3_region,
    s3_credentials_file,
  } = muster.values.backups ?? {}
  const intervalMs = configuredIntervalMs ?? (timeOfDayMs === undefined ? 0 : DAY_MS)

  const addError = (key: string, message: string, hint: string): void => {
    errors.push({ ...muster.locationOf(`backups.${key}`), message, hint })
  }

  if (
    timeOfDayMs !== undefined &&
    (intervalMs === 0 || (DAY_MS % intervalMs !== 0 && intervalMs % DAY_MS !== 0))
  ) {
    addError(
      'at',
      'requires an `every` interval that divides a day evenly or is a number of whole days',
      'set `every` to a value such as 24h, 12h, 8h, 6h or 48h',
    )
  }
  if (s3 !== undefined && s3_credentials_file === undefined) {
    addError(
      's3',
      'needs credentials',
      'set s3_credentials_file to a file (0600) with aws_access_key_id = … and aws_secret_access_key = …',
    )
  }

  const hasS3Options = (s3_credentials_file ?? s3_region) !== undefined
  if (!muster.isSet('backups.s3') && hasS3Options) {
    addError(
      s3_credentials_file === undefined ? 's3_region' : 's3_credentials_file',
      'has no effect without s3',
      'also set s3 to the URL of the bucket',
    )
  }
  if (drill && muster.values.distribution?.kubevip !== undefined) {
    addError(
      'drill',
      'cannot keep kube-vip from taking the live cluster’s address',
      'remove distribution.kubevip for the drill',
    )
  }

  const credentialsFile =
    s3_credentials_file &&
    resolveRelativeToFile(muster.locationOf('backups.s3_credentials_file').file, s3_credentials_file)
  if (credentialsFile !== undefined) {
    optionalFiles.add('to reach the bucket', ({ warnings }) =>
      warnings.push(...credentialsFileWarnings(credentialsFile)),
    )
  }

  return {
    schedule: intervalMs === 0 ? null : { everyMs: intervalMs, atMs: timeOfDayMs ?? 0 },
    usesDefault: configuredIntervalMs === undefined && timeOfDayMs === undefined,
    keep: keep ?? DEFAULT_RETENTION_COUNT,
    isDrill: drill ?? false,
    ...(folder !== undefined && { refusesVolatileFolder: muster.values.allow_ephemeral !== true }),
    folder: folder ?? null,
    s3:
      s3 === undefined || credentialsFile === undefined
        ? null
        : {
            address: s3,
            region: s3_region ?? defaultBucketRegion(s3),
            credentialsFile,
          },
  }
}

/** Checks the S3 credentials file. A missing file is allowed, because only servers need it. */
function credentialsFileWarnings(file: string): HostProblem[] {
  if (!existsSync(file)) return []

  const warnings: HostProblem[] = []
  if ((statSync(file).mode & 0o004) !== 0) {
    warnings.push(readableSecretWarning(file, 'the credentials for the backups’ bucket'))
  }

  const warning = credentialsWarningText(file)
  if (warning !== null) {
    warnings.push({
      code: 'config.backup-keys',
      message: warning,
      hint: 'create a separate file (0600) for muster, with aws_access_key_id = … and aws_secret_access_key = …',
    })
  }
  return warnings
}

function credentialsWarningText(file: string): string | null {
  try {
    return s3KeysWarning(file)
  } catch (error) {
    // Ignore permission errors: the daemon may be able to read a file that the current user cannot.
    const isForbidden = error instanceof Error && errorCode(error.cause) === 'EACCES'
    return isForbidden ? null : `${errorText(error)}: backups do not reach the bucket`
  }
}
