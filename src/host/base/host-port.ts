/** Parses and prints addresses such as `192.0.2.11`, `rack-1.example:7948` and `[2001:db8::1]:443`. */
import { isIPv6 } from 'node:net'

export interface HostPort {
  readonly host: string
  readonly port: number
}

export interface Listener {
  /** The TCP port. 0 disables the listener. */
  readonly port: number
  /** The IPs to listen on. */
  readonly listen: readonly string[]
}

export function parseHostPort(text: string, defaultPort: number): HostPort | null {
  if (isIPv6(text)) return { host: text, port: defaultPort }

  const [, bracketedHost, name, portText] =
    /^(?:\[([^\]]+)\]|([A-Za-z0-9._-]+))(?::(\d{1,5}))?$/.exec(text) ?? []
  const host = bracketedHost ?? name
  const port = portText === undefined ? defaultPort : Number(portText)

  const isValidHost = bracketedHost === undefined || isIPv6(bracketedHost)
  return host !== undefined && isValidHost && port > 0 && port < 65_536 ? { host, port } : null
}

export const formatHostPort = ({ host, port }: HostPort): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`

/** The default port on which a rendezvous server relays the remote API. */
export const REMOTE_RELAY_PORT = 4002

export const parseRelayAddress = (text: string): HostPort | null => parseHostPort(text, REMOTE_RELAY_PORT)
