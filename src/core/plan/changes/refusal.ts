/** Defines the result of a command that is rejected because the current cluster state does not allow it. */
export interface CommandRefusal {
  readonly refused: string
  readonly hint: string
  /** True if the reason is temporary, so that a retry may succeed. */
  readonly later: boolean
}

export const isRefusal = (result: object): result is CommandRefusal => 'refused' in result

export const refusal = (message: string, hint: string, isTemporary = false): CommandRefusal => ({
  refused: message,
  hint,
  later: isTemporary,
})
