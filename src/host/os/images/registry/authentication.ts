/**
 * Sends registry requests with bearer token or HTTP basic authentication. Credentials are scoped to one host, so
 * neither a mirror nor a redirect target receives the registry's password.
 */
import type { IncomingMessage } from 'node:http'
import * as z from 'zod'
import type { Secret } from '../../../../core/base/secret.ts'
import { jsonOrNull } from '../../../base/files/json.ts'
import { connectionFailureReason, isWithoutTls } from '../../../base/outbound/failure-reason.ts'
import { sendRequest } from '../../../base/outbound/http-request.ts'
import { readLimited } from '../../../base/read-limited.ts'
import { PERMANENT_HTTP_STATUSES, redactedUrl } from '../../../downloads/origin.ts'
import { retryAfterMs, retryAfterText } from '../../../downloads/retry-after.ts'
import { DOCUMENT_BYTES_MAX } from '../oci.ts'
import { parseChallenges } from './challenges.ts'
import { DEFAULT_REGISTRY_SETTINGS, type RegistryPasswords, type RegistrySettings } from './reference.ts'

const REDIRECTS_MAX = 8
const REDIRECT_STATUSES: readonly number[] = [301, 302, 303, 307, 308]

const tokenSchema = z.union([
  z.object({ token: z.string().min(1) }).transform(({ token }) => token),
  z.object({ access_token: z.string().min(1) }).transform(({ access_token }) => access_token),
])

export class RegistryError extends Error {
  /** Whether a retry would fail in the same way. */
  readonly isFinal: boolean
  /** The delay that the registry requested with Retry-After, or null. */
  readonly retryDelayMs: number | null
  readonly isRateLimited: boolean

  constructor(
    message: string,
    isFinal: boolean,
    options?: ErrorOptions & { readonly retryDelayMs?: number | null; readonly isRateLimited?: boolean },
  ) {
    super(message, options)
    this.isFinal = isFinal
    this.retryDelayMs = options?.retryDelayMs ?? null
    this.isRateLimited = options?.isRateLimited ?? false
  }
}

interface LoginOptions {
  readonly registries: ReadonlyMap<string, RegistrySettings>
  /** The PEM file of additional CAs for hosts that have no CA file configured. */
  readonly caFile: string | null
  readonly env: Readonly<Record<string, string | undefined>>
  readonly signal: AbortSignal
}

type RequestHeaders = Readonly<Record<string, string>>

/** Sends requests to registries, and logs in to each host that demands it. */
export class RegistryClient {
  readonly #options: LoginOptions
  /** The Authorization header for each host to which this client has logged in. */
  readonly #authorizations = new Map<string, string>()

  constructor(options: LoginOptions) {
    this.#options = options
  }

  /**
   * Sends a GET request, and returns the response if it is successful.
   * @param repository selects the password, and the token's scope if the registry's challenge does not specify one
   * @throws RegistryError
   */
  async get(url: string, headers: RequestHeaders, repository: string): Promise<IncomingMessage> {
    const loggedInHosts = new Set<string>()
    for (;;) {
      const { response, host } = await this.#followRedirects(url, headers, (requestHost) =>
        this.#authorizations.get(requestHost),
      )
      const { statusCode = 0 } = response
      if (statusCode === 200 || statusCode === 206) return response

      response.destroy()
      if (statusCode !== 401) throw httpError(response)
      if (loggedInHosts.has(host)) {
        const isAnonymous = this.#basicAuthorizationFor(host, repository) === null
        throw isAnonymous ? this.#loginRequiredError(host) : httpError(response)
      }
      if (loggedInHosts.size > REDIRECTS_MAX) throw httpError(response)

      // If the registry rejected a cached bearer token, drop the token and retry anonymously. Harbor sends the URL of
      // its token service only in response to anonymous requests.
      if (this.#authorizations.delete(host)) continue

      loggedInHosts.add(host)
      const challengeHeader = response.headers['www-authenticate'] ?? ''
      this.#authorizations.set(host, await this.#logIn(host, challengeHeader, repository))
    }
  }

  /** Answers a registry's challenge, and returns the Authorization header for that host. */
  async #logIn(host: string, challengeHeader: string, repository: string): Promise<string> {
    const basic = this.#basicAuthorizationFor(host, repository)
    const challenges = parseChallenges(challengeHeader)
    const bearer = challenges.find(({ scheme }) => scheme === 'bearer')?.parameters
    const realm = bearer?.get('realm') ?? ''

    if (bearer !== undefined && URL.canParse(realm) && this.#isAllowed(new URL(realm))) {
      const url = new URL(realm)
      const service = bearer.get('service')
      if (service !== undefined) url.searchParams.set('service', service)
      url.searchParams.set('scope', bearer.get('scope') ?? `repository:${repository}:pull`)
      return `Bearer ${await this.#fetchToken(url, host, basic)}`
    }

    if (basic === null) throw this.#loginRequiredError(host)
    if (challenges.some(({ scheme }) => scheme === 'basic')) return basic

    const offeredSchemes = challenges.map((challenge) => challenge.scheme).join(', ') || 'none at all'
    throw new RegistryError(
      bearer === undefined
        ? `the registry does not support password authentication (${offeredSchemes.slice(0, 100)})`
        : `the registry’s token endpoint ${redactedUrl(realm)} is not an https URL, and its host lacks plain_http`,
      true,
    )
  }

  /** Requests a bearer token. The credentials go only to the token service's own host, not to a redirect target. */
  async #fetchToken(url: URL, host: string, basic: string | null): Promise<string> {
    const { response } = await this.#followRedirects(url.href, {}, (requestHost) =>
      requestHost === url.host && basic !== null ? basic : undefined,
    )

    const { statusCode = 0 } = response
    if (statusCode !== 200) {
      response.destroy()
      if (statusCode === 429) throw httpError(response)
      if (basic === null && [401, 403].includes(statusCode)) throw this.#loginRequiredError(host)
      const reason = `${redactedUrl(url.href)} did not return an access token (HTTP status ${statusCode})`
      throw new RegistryError(reason, PERMANENT_HTTP_STATUSES.has(statusCode))
    }

    const token = tokenSchema.safeParse(jsonOrNull((await readBounded(response)).toString('utf8')))
    if (!token.success) {
      throw new RegistryError(`${redactedUrl(url.href)} did not return an access token`, true)
    }
    return token.data
  }

  /** Returns the first response that is not a redirect, and the host that sent it. */
  async #followRedirects(
    url: string,
    headers: RequestHeaders,
    authorizationFor: (host: string) => string | undefined,
  ): Promise<{ response: IncomingMessage; host: string }> {
    let currentUrl = new URL(url)
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const authorization = authorizationFor(currentUrl.host)
      const requestHeaders = authorization === undefined ? headers : { ...headers, authorization }
      const response = await this.#sendOnce(currentUrl, requestHeaders)

      const { location } = response.headers
      if (!REDIRECT_STATUSES.includes(response.statusCode ?? 0) || location === undefined) {
        return { response, host: currentUrl.host }
      }

      response.destroy()
      const nextUrl = URL.canParse(location, currentUrl.href) ? new URL(location, currentUrl) : null
      if (nextUrl === null || !this.#isAllowed(nextUrl)) {
        throw new RegistryError(
          'the registry redirects to a URL that is not https, and whose host lacks plain_http',
          true,
        )
      }
      currentUrl = nextUrl
    }

    throw new RegistryError(`the registry redirects more than ${REDIRECTS_MAX} times`, true)
  }

  #sendOnce(url: URL, headers: RequestHeaders): Promise<IncomingMessage> {
    const { caFile, env, signal } = this.#options
    const outbound = { caFile: this.#settingsFor(url.host).caFile ?? caFile, env }

    return sendRequest(url, { headers, signal }, outbound).catch((cause: Error) => {
      if (isWithoutTls(cause.cause)) throw noTlsError(url.host)
      throw new RegistryError(cause.message, false, { cause })
    })
  }

  /** Returns the header for HTTP basic authentication, or null if the host has no credentials. */
  #basicAuthorizationFor(host: string, repository: string): string | null {
    const { username, passwords } = this.#settingsFor(host)
    passwords?.reread()

    const password = findPassword(repository, passwords?.current ?? new Map())
    if (username === null || password === undefined) return null
    return `Basic ${Buffer.from(`${username}:${password.reveal()}`).toString('base64')}`
  }

  #loginRequiredError(host: string): RegistryError {
    const reason = this.#settingsFor(host).passwords?.reread() ?? `os.registries has none for ${host}`
    return new RegistryError(`the registry requires credentials, and ${reason}`, true)
  }

  /** Whether a URL uses HTTPS, or belongs to a host for which plain HTTP is configured. */
  #isAllowed({ protocol, host }: URL): boolean {
    return protocol === 'https:' || (protocol === 'http:' && this.#settingsFor(host).isPlainHttp === true)
  }

  #settingsFor(host: string): RegistrySettings {
    return findRegistrySettings(this.#options.registries, host)
  }
}

/** Finds a host's settings. As in URLs, the case and a default port do not matter. */
export function findRegistrySettings(registries: LoginOptions['registries'], host: string): RegistrySettings {
  for (const [configuredHost, settings] of registries) {
    const scheme = settings.isPlainHttp ? 'http' : 'https'
    if (new URL(`${scheme}://${configuredHost}`).host === new URL(`${scheme}://${host}`).host) return settings
  }
  return DEFAULT_REGISTRY_SETTINGS
}

const noTlsError = (host: string): RegistryError =>
  new RegistryError(
    `the registry does not use TLS. To allow that, set \`plain_http: true\` for ${host} in os.registries`,
    true,
  )

/** As in Podman, the longest matching path wins. As in Docker, any login for the host serves otherwise. */
function findPassword(repository: string, passwords: RegistryPasswords): Secret<string> | undefined {
  const names = repository.split('/')
  for (let length = names.length; length >= 0; length--) {
    const password = passwords.get(names.slice(0, length).join('/'))
    if (password !== undefined) return password
  }
  return [...passwords.values()][0]
}

export async function readBounded(response: IncomingMessage): Promise<Buffer> {
  const bytes = await readLimited(response, DOCUMENT_BYTES_MAX).catch((error: unknown) => {
    throw new RegistryError(error instanceof Error ? connectionFailureReason(error) : String(error), false, {
      cause: error,
    })
  })
  if (bytes === null) throw new RegistryError('the registry’s response is too long', true)
  return bytes
}

function httpError({ statusCode: status = 0, headers }: IncomingMessage): RegistryError {
  const reasons: Readonly<Record<number, string>> = {
    401: 'the registry rejects the credentials',
    403: 'access is denied',
    404: 'there is no such image',
    429: 'too many requests',
  }

  const retryDelayMs = retryAfterMs(headers['retry-after'], Date.now())
  const description = `${reasons[status] ?? `HTTP status ${status}`}${retryAfterText(retryDelayMs)}`
  return new RegistryError(description, PERMANENT_HTTP_STATUSES.has(status), {
    retryDelayMs,
    isRateLimited: status === 429,
  })
}
