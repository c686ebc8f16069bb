/** Defines the error for a machine that cannot do a factory reset. */
import { HintedError } from '../../core/base/hinted-error.ts'

export class NoResetError extends HintedError<'MUSTER_E_NO_RESET'> {
  override readonly name = 'NoResetError'

  constructor(message: string, hint: string) {
    super('MUSTER_E_NO_RESET', message, hint)
  }
}

/** The hint for systems that do not support a factory reset. */
export const REMOVE_WITHOUT_ERASING_HINT =
  '`muster node remove NAME` removes the machine from the cluster, and `muster reset` on the machine then gives it a new identity, but deletes nothing'
