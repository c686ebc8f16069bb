/** An error with a machine-readable code and a hint that tells the user how to fix it. */
export abstract class HintedError<Code extends string = string> extends Error {
  readonly code: Code
  readonly hint: string

  constructor(code: Code, message: string, hint: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
    this.hint = hint
  }
}
