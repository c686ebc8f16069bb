/** Reports that the daemon failed to start during a trial boot and will be restarted. `cause` is the original error. */
export class OnTrialError extends Error {
  override readonly name = 'OnTrialError'
  readonly code = 'MUSTER_E_ON_TRIAL'
  readonly hint = 'you need not do anything: the previous system boots again by itself'
}
