/** Defines the errors that `muster image` reports. */
import { HintedError } from '../../core/base/hinted-error.ts'

export type DiskErrorCode =
  | 'MUSTER_E_DISK_SYSTEM'
  | 'MUSTER_E_DISK_TOOLS'
  | 'MUSTER_E_DISK_FILE'
  | 'MUSTER_E_DISK_SPACE'
  | 'MUSTER_E_DISK_BUILD'

export class DiskError extends HintedError<DiskErrorCode> {
  override readonly name = 'DiskError'
}
