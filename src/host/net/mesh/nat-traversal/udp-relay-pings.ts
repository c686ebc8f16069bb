/**
 * Encodes the pings that clients send through a UDP relay to authenticate with their access ticket. Pings begin with
 * byte 0, and WireGuard messages with 1 to 4. A pong is the same size as its ping, which prevents amplification
 * attacks.
 */

const TYPE_PING = 1
const TYPE_PONG = 2
export const TICKET_BYTES = 16
const HEADER_BYTES = 2 + TICKET_BYTES

export type PingKind = 'ping' | 'pong'

export function encodeRelayPing(ticket: Uint8Array): Buffer {
  const ping = Buffer.alloc(HEADER_BYTES)
  ping[1] = TYPE_PING
  ping.set(ticket, 2)
  return ping
}

export function encodeRelayPong(ping: Uint8Array): Buffer {
  const pong = Buffer.from(ping)
  pong[1] = TYPE_PONG
  return pong
}

/** Classifies a datagram as ping or pong. Returns null for anything else, including types from newer releases. */
export function pingKind(datagram: Uint8Array): PingKind | null {
  if (datagram.length < HEADER_BYTES || datagram[0] !== 0) return null
  if (datagram[1] === TYPE_PING) return 'ping'
  return datagram[1] === TYPE_PONG ? 'pong' : null
}

export const readRelayTicket = (datagram: Uint8Array): string =>
  Buffer.from(datagram.subarray(2, HEADER_BYTES)).toString('hex')
