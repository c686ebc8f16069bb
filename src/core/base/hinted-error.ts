/** An error with a code for programs, and a hint for people. */
export abstract class HintedError<Code extends string = string> extends Error {
  readonly code: Code
  readonly hint: string

  constructor(code: Code, message: string, hint: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
    this.hint = hint
  }
}
