/** An error that prevents the network from starting. Errors after startup appear in `muster status` instead. */
export class NetworkError extends Error {
  override readonly name = 'NetworkError'
  readonly code: 'MUSTER_E_ADDRESS' | 'MUSTER_E_PORT_TAKEN' | 'MUSTER_E_LISTEN'
  readonly hint: string

  constructor(code: NetworkError['code'], message: string, hint: string) {
    super(message)
    this.code = code
    this.hint = hint
  }
}
