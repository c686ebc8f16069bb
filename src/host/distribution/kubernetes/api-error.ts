/** Defines the error that requests to the Kubernetes API throw. */
export class KubernetesApiError extends Error {
  override readonly name = 'KubernetesApiError'
  readonly code:
    | 'MUSTER_E_KUBERNETES_UNREACHABLE'
    | 'MUSTER_E_KUBERNETES_REFUSED'
    | 'MUSTER_E_KUBERNETES_MALFORMED'
  /** The HTTP status code, or null if the server was unreachable or its response was malformed. */
  readonly status: number | null

  constructor(
    code: KubernetesApiError['code'],
    message: string,
    status: number | null,
    options?: ErrorOptions,
  ) {
    super(message, options)
    this.code = code
    this.status = status
  }
}

export const hasStatus = (error: unknown, ...statuses: readonly number[]): boolean =>
  error instanceof KubernetesApiError && statuses.includes(error.status ?? 0)

/** Returns the request's result, or null if the API server responds with the given HTTP error status. */
export const nullOnStatus = <T>(status: number, request: Promise<T>): Promise<T | null> =>
  request.catch((error: unknown) => {
    if (hasStatus(error, status)) return null
    throw error
  })
