/** Reports that the daemon failed to start during a trial boot and will be restarted. `cause` is the original error. */
export class OnTrialError extends Error {
  override readonly name = 'OnTrialError'
  readonly code = 'MUSTER_E_ON_TRIAL'
  readonly hint =
    'no action is needed: if the error persists, the machine rolls back to the previous system automatically'
}
