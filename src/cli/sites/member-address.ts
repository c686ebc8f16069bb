/** Parses member addresses such as `192.0.2.11`, `rack-1.example:7948` and `[2001:db8::1]:443`. */
import { isIPv6 } from 'node:net'
import type { MemberAddress } from '../../host/api/remote/https-client.ts'
import { UsageError } from '../framework/errors.ts'

/** The default of `muster.remote.port`. */
const PORT = 7948

export function parseMemberAddress(text: string): MemberAddress {
  const bare = text
    .trim()
    .replace(/^https:\/\//i, '')
    .replace(/\/$/, '')
  if (isIPv6(bare)) return { host: bare, port: PORT }
  const [, inBrackets, name, digits] = /^(?:\[([^\]]+)\]|([A-Za-z0-9._-]+))(?::(\d{1,5}))?$/.exec(bare) ?? []
  const host = inBrackets ?? name
  const port = digits === undefined ? PORT : Number(digits)
  const isHost = inBrackets === undefined || isIPv6(inBrackets)
  if (host !== undefined && isHost && port > 0 && port < 65_536) return { host, port }
  throw new UsageError(
    `${JSON.stringify(text)} is not an address`,
    `use HOST or HOST:PORT, such as 192.0.2.11 or rack-1.example:${PORT}`,
  )
}
