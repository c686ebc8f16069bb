/** Keeps the network from starting; later faults show in status. */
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
