/**
 * Pings through a UDP relay, beside WireGuard's messages, which begin with 1 to 4. They show the relay the
 * sender's ticket. Pongs are as long, so nobody can amplify.
 */

const PING = 1
const PONG = 2
export const TICKET_BYTES = 16
const HEAD_BYTES = 2 + TICKET_BYTES

export type PingKind = 'ping' | 'pong'

export function pingWith(ticket: Uint8Array): Buffer {
  const ping = Buffer.alloc(HEAD_BYTES)
  ping[1] = PING
  ping.set(ticket, 2)
  return ping
}

export function pongTo(ping: Uint8Array): Buffer {
  const pong = Buffer.from(ping)
  pong[1] = PONG
  return pong
}

/** Null for garbage, and later releases' messages. */
export function pingKind(datagram: Uint8Array): PingKind | null {
  if (datagram.length < HEAD_BYTES || datagram[0] !== 0) return null
  return datagram[1] === PING ? 'ping' : datagram[1] === PONG ? 'pong' : null
}

export const ticketIn = (word: Uint8Array): string =>
  Buffer.from(word.subarray(2, HEAD_BYTES)).toString('hex')
