/** Converts file system errors in the state directory into errors with a code and a hint. */
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'

export type StoreErrorCode =
  | 'MUSTER_E_STATE_IN_USE'
  | 'MUSTER_E_STATE_LOCK'
  | 'MUSTER_E_STATE_FULL'
  | 'MUSTER_E_STATE_READ_ONLY'
  | 'MUSTER_E_STATE_DENIED'
  | 'MUSTER_E_STATE_IO'
  | 'MUSTER_E_STATE_NEWER'
  | 'MUSTER_E_STATE_DAMAGED'
  | 'MUSTER_E_STATE_INVALID'
  | 'MUSTER_E_STATE_CLOSED'
  | 'MUSTER_E_STATE_REPLACED'
  | 'MUSTER_E_STATE_NOT_MOUNTED'
  | 'MUSTER_E_IDENTITY_DAMAGED'

export class StoreError extends HintedError<StoreErrorCode> {
  override readonly name = 'StoreError'
  readonly data: Readonly<Record<string, string | number | null>>

  constructor(
    code: StoreErrorCode,
    message: string,
    hint: string,
    data: Readonly<Record<string, string | number | null>> = {},
    options?: ErrorOptions,
  ) {
    super(code, message, hint, options)
    this.data = data
  }
}

export function toStoreError(error: unknown, context: string): StoreError {
  if (error instanceof StoreError) return error
  const errno = errorCode(error) ?? ''
  const [code, hint] = codeAndHintFor(errno)
  const reason = errorText(error)
  return new StoreError(code, `${context}: ${reason}`, hint, { errno }, { cause: error })
}

function codeAndHintFor(errno: string): readonly [StoreErrorCode, string] {
  switch (errno) {
    case 'ENOSPC':
    case 'EDQUOT':
      return ['MUSTER_E_STATE_FULL', 'free some space on that file system']
    case 'EROFS':
      return [
        'MUSTER_E_STATE_READ_ONLY',
        'mount that file system read-write. If an error made it read-only, restart the machine, which also checks the disk; if that happens again, replace the disk. Or give a writable directory with --state',
      ]
    case 'EACCES':
    case 'EPERM':
      return ['MUSTER_E_STATE_DENIED', 'run muster as root, or give a directory of your own with --state']
    case 'EBUSY':
    case 'EXDEV':
      return [
        'MUSTER_E_STATE_IO',
        'the directory is a mount point or in use: move its content away yourself, then try again',
      ]
    default:
      return [
        'MUSTER_E_STATE_IO',
        'check the disk and `dmesg`; the state must be a directory on a local disk',
      ]
  }
}
