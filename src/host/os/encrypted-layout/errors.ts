/** Defines the error type for disk encryption. */
import { HintedError } from '../../../core/base/hinted-error.ts'

export class EncryptionError extends HintedError<'MUSTER_E_ENCRYPTION'> {
  override readonly name = 'EncryptionError'

  constructor(message: string, hint = 'see docs/encryption.md for troubleshooting') {
    super('MUSTER_E_ENCRYPTION', message, hint)
  }
}
