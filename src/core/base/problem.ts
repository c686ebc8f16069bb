export interface HostProblem {
  /** Stable: `mesh.no-wireguard`. */
  readonly code: string
  readonly severity: 'info' | 'warning' | 'error'
  readonly message: string
  readonly hint: string
}
