/**
 * The protocol with a rendezvous that relays. Machines with one token share a room: on the wire a `table`,
 * with a `seat` for each. A session is a lasting stream: its first frame names both, each later one asks who
 * else is there.
 *
 * To learn where its WireGuard is seen, a machine names a public key on another stream, gets `yes`, has
 * WireGuard begin a handshake with that key at the same port by UDP, and gets `ip:port`.
 */
import * as z from 'zod'

export const ROOM_PROTOCOL = '/muster/seat/1'
/** From core/base/token.ts. */
const name = z.string().regex(/^[0-9a-f]{32}$/)

export const roomPlaceSchema = z.object({ table: name, seat: name })
export type RoomPlace = z.infer<typeof roomPlaceSchema>

/** More than a machine tries. */
export const OTHERS_MAX = 32
export const OTHERS_BYTES_MAX = 2 * 1024
/** Null if the room or the server is full. */
export const othersSchema = z.object({ others: z.array(name).max(OTHERS_MAX).nullable() })

/** NATs drop a silent TCP connection later. */
export const ROOM_KEEPALIVE_MS = 25_000

export const PORT_PROTOCOL = '/muster/port/1'
/** WireGuard repeats a lost message after 5 s. */
export const PORT_MS = 12_000
