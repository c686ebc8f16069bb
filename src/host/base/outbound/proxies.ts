/**
 * Chooses the proxy for a URL as curl does. Node's own choice matches neither CIDR ranges nor subdomains in NO_PROXY,
 * ignores ALL_PROXY, and silently connects directly if it does not support a proxy.
 */
import ipaddr from 'ipaddr.js'
import type { HostPort } from '../host-port.ts'
import { percentDecoded } from '../percent-decoded.ts'
import type { Variables } from './settings.ts'

export interface HttpProxy {
  /** The proxy's URL, including its credentials. */
  readonly url: URL
  /** The proxy's name for messages, such as "the proxy proxy.example:3128 (HTTPS_PROXY)". */
  readonly name: string
}

/** A failure that is caused by a proxy or by its setting. The message never contains the password. */
export class ProxyError extends Error {
  override readonly name = 'ProxyError'
}

export const PROXY_HINT =
  'check the proxy and its setting, which comes from the environment, /etc/default/muster or /etc/environment. To bypass the proxy for a host, add the host to NO_PROXY'

export const isCausedByProxy = (error: unknown): boolean =>
  error instanceof ProxyError || (error instanceof Error && isCausedByProxy(error.cause))

const SCHEMES = ['http', 'https'] as const

/** Returns the proxy for a URL, or null for a direct connection. @throws ProxyError if the setting is unusable */
export function findProxy(target: URL, env: Variables): HttpProxy | null {
  const proxy = configuredProxy(target, env)
  if (proxy instanceof ProxyError) throw proxy
  return proxy
}

/** Returns a suffix for a failure that either the server or the proxy may have caused, such as an HTTP status. */
export function formatProxySuffix(target: URL, env: Variables): string {
  const proxy = configuredProxy(target, env)
  return proxy === null || proxy instanceof ProxyError ? '' : ` through ${proxy.name}`
}

/** Like `findProxy`, but returns the error of an unusable setting instead of throwing it. */
export function configuredProxy(target: URL, env: Variables): HttpProxy | ProxyError | null {
  const variable = findProxyVariable(target.protocol.slice(0, -1), env)
  if (variable === undefined || noProxyEntries(env).some((entry) => matchesNoProxyEntry(entry, target))) {
    return null
  }
  return readProxy(variable, env)
}

/** Returns the proxy variables that are in effect but unusable. */
export function proxyErrors(env: Variables): Map<string, ProxyError> {
  const errors = new Map<string, ProxyError>()
  for (const variable of SCHEMES.flatMap((scheme) => findProxyVariable(scheme, env) ?? [])) {
    const proxy = readProxy(variable, env)
    if (proxy instanceof ProxyError) errors.set(variable, proxy)
  }
  return errors
}

/**
 * Translates the settings for programs written in Go, such as containerd, restic and Helm. Go ignores ALL_PROXY,
 * and prefers upper-case names. It reads only one CA file, so it gets the bundle of all CAs that muster trusts.
 */
export function goOutboundVariables(env: Variables): Record<string, string> {
  const proxies = SCHEMES.map((scheme) => {
    const variable = findProxyVariable(scheme, env)
    // Go connects directly if a proxy URL is malformed. A host that cannot exist makes the connection fail instead.
    const url = variable && (parseProxyUrl(env[variable])?.href ?? 'http://malformed-proxy-setting.invalid')
    return [`${scheme.toUpperCase()}_PROXY`, url]
  })

  const otherVariables = {
    NO_PROXY: noProxyEntries(env).join(),
    SSL_CERT_FILE: env.ORIGIN_CA_BUNDLE,
    SSL_CERT_DIR: env.SSL_CERT_DIR,
  }
  return Object.fromEntries([...proxies, ...Object.entries(otherVariables)].filter(([, value]) => value))
}

export const toHostPort = ({ hostname, port, protocol }: URL): HostPort => ({
  host: hostname.replace(/^\[|\]$/g, ''),
  port: Number(port || (protocol === 'https:' ? 443 : 80)),
})

/** curl ignores HTTP_PROXY in upper case, to protect CGI scripts. muster accepts that spelling, as k3s does. */
const findProxyVariable = (scheme: string, env: Variables): string | undefined =>
  [`${scheme}_proxy`, 'all_proxy'].flatMap((name) => [name, name.toUpperCase()]).find((name) => env[name])

function readProxy(variable: string, env: Variables): HttpProxy | ProxyError {
  const url = parseProxyUrl(env[variable])
  if (url === null) {
    return new ProxyError(
      `${variable} is not a valid proxy URL: write http://HOST:PORT, and percent-encode special characters in a password`,
    )
  }

  if (url.protocol !== 'http:' && url.protocol !== 'https:') {
    return new ProxyError(
      `${variable} names a ${url.protocol}// proxy, but muster supports only http:// and https:// proxies`,
    )
  }

  return { url, name: `the proxy ${url.hostname}:${toHostPort(url).port} (${variable})` }
}

function parseProxyUrl(text = ''): URL | null {
  const url = URL.parse(text.includes('://') ? text : `http://${text}`)
  // An @ after the host means that an unescaped /, ? or # in the password has ended the host early.
  if (url === null || `${url.pathname}${url.search}${url.hash}`.includes('@')) return null

  url.username = encodeURIComponent(percentDecoded(url.username))
  url.password = encodeURIComponent(percentDecoded(url.password))
  return url
}

/** Returns the entries of NO_PROXY. `.example.org` and `*.example.org` both become `example.org`. */
const noProxyEntries = (env: Variables): string[] =>
  (env.no_proxy || env.NO_PROXY || '')
    .toLowerCase()
    .split(/[\s,]+/)
    .map((entry) => entry.replace(/^\*?\.|\.$/g, ''))
    .filter((entry) => entry !== '')

function matchesNoProxyEntry(entry: string, target: URL): boolean {
  const { host, port } = toHostPort(target)
  if (entry === '*' || entry === host) return true

  if (ipaddr.isValidCIDR(entry)) {
    if (!ipaddr.isValid(host)) return false
    const address = ipaddr.process(host)
    const network = ipaddr.parseCIDR(entry)
    return address.kind() === network[0].kind() && address.match(network)
  }

  const [, entryHost = '', entryPort = port] = /^\[?(.*?)\]?(?::(\d+))?$/.exec(entry) ?? []
  if (Number(entryPort) !== port) return false
  return ipaddr.isValid(host) ? entryHost === host : `.${host.replace(/\.$/, '')}`.endsWith(`.${entryHost}`)
}
