import { HintedError } from '../../../core/base/hinted-error.ts'

/** An error that prevents the network from starting. Errors after startup appear in `muster status` instead. */
export class NetworkError extends HintedError<
  'MUSTER_E_ADDRESS' | 'MUSTER_E_PORT_TAKEN' | 'MUSTER_E_LISTEN'
> {
  override readonly name = 'NetworkError'
}
