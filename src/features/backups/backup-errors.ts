/** Defines the errors that backup commands show to the user. */
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'

export class BackupError extends HintedError {
  override readonly name = 'BackupError'

  constructor(message: string, hint: string, options?: ErrorOptions) {
    super('MUSTER_E_BACKUP', message, hint, options)
  }
}

export const asBackupError = (error: unknown): BackupError =>
  error instanceof BackupError ? error : new BackupError(errorText(error), 'fix that error')

export const damagedBackupError = (backupLabel: string, reason: string): BackupError =>
  new BackupError(
    `${backupLabel} is damaged, or not a muster backup: ${reason}`,
    'use another copy of the backup: see `muster snapshot list`',
  )

export const unreadableBackupError = (backupLabel: string, error: unknown): BackupError =>
  errorCode(error) === 'ENOENT'
    ? new BackupError(
        `there is no file ${backupLabel}`,
        'see `muster snapshot list`, or specify the path of a file on this machine',
      )
    : new BackupError(
        `${backupLabel} cannot be read: ${errorText(error)}`,
        'check the file’s permissions, and check the disk for errors',
      )

/** Reports a write failure, such as a full or read-only disk. The backup itself may be intact. */
const unpackWriteError = (backupLabel: string, reason: string): BackupError =>
  new BackupError(
    `could not unpack ${backupLabel}: ${reason}`,
    'check that the disk of muster’s state directory is writable and has free space, then try again',
  )

/**
 * Builds the error for a backup that failed to unpack. A failed system call is reported as a disk problem, and any
 * other error as a damaged backup.
 */
export const unpackError = (backupLabel: string, error: unknown): BackupError => {
  const isSystemCallError = error instanceof Error && 'syscall' in error
  return (isSystemCallError ? unpackWriteError : damagedBackupError)(backupLabel, errorText(error))
}

export const unknownTokenError = (backupLabel: string): BackupError =>
  new BackupError(
    `${backupLabel} is encrypted with a token that this machine does not know`,
    'pass the token that was in use when the backup was created, with --token-file FILE',
  )
