/**
 * A tunnel's stream: frames with a length of two bytes. WireGuard's datagrams begin with 1 to 4, muster's
 * messages with 0.
 */

/** The largest UDP payload over IPv4. */
const FRAME_MAX = 65_507
const LENGTH_BYTES = 2
/** A keepalive, WireGuard's smallest message. */
const DATAGRAM_MIN = 32

export type TunnelMessage =
  /** To the smaller ID: begin hole punching. */
  | { readonly kind: 'please' }
  | { readonly kind: 'turn'; readonly turn: number; readonly heard: boolean }
  | { readonly kind: 'over'; readonly direct: boolean }
  | { readonly kind: 'ping'; readonly token: number }
  | { readonly kind: 'pong'; readonly token: number }
  | { readonly kind: 'udp' }

const PLEASE = 1
const TURN = 2
const OVER = 3
const PING = 4
const PONG = 5
const UDP = 6

export function encodeTunnelMessage(word: TunnelMessage): Uint8Array {
  switch (word.kind) {
    case 'please':
      return Uint8Array.of(0, PLEASE)
    case 'turn':
      return Uint8Array.of(0, TURN, word.turn, Number(word.heard))
    case 'over':
      return Uint8Array.of(0, OVER, Number(word.direct))
    case 'ping':
    case 'pong':
      return Uint8Array.of(0, word.kind === 'ping' ? PING : PONG, word.token)
    case 'udp':
      return Uint8Array.of(0, UDP)
  }
}

/** Null for garbage, and later releases' messages. */
export function decodeTunnelMessage(frame: Uint8Array): TunnelMessage | null {
  const [, kind, first = 0, second = 0] = frame
  switch (kind) {
    case PLEASE:
      return { kind: 'please' }
    case TURN:
      return { kind: 'turn', turn: first, heard: second === 1 }
    case OVER:
      return { kind: 'over', direct: first === 1 }
    case PING:
      return { kind: 'ping', token: first }
    case PONG:
      return { kind: 'pong', token: first }
    case UDP:
      return { kind: 'udp' }
    default:
      return null
  }
}

/** Nothing else ever reaches WireGuard's port. */
export const isWireguardMessage = (frame: Uint8Array): boolean =>
  frame.length >= DATAGRAM_MIN && (frame[0] ?? 0) >= 1 && (frame[0] ?? 0) <= 4

export const isTunnelMessage = (frame: Uint8Array): boolean => frame.length > 1 && frame[0] === 0

/** Each write costs the same, whatever its size. */
export function joinFrames(frames: readonly Uint8Array[]): Uint8Array {
  const bytes = frames.reduce((sum, frame) => sum + LENGTH_BYTES + frame.length, 0)
  const piece = Buffer.allocUnsafe(bytes)
  let at = 0
  for (const frame of frames) {
    piece.writeUInt16BE(frame.length, at)
    piece.set(frame, at + LENGTH_BYTES)
    at += LENGTH_BYTES + frame.length
  }
  return piece
}

export class FrameReader {
  #rest: Buffer = Buffer.alloc(0)

  read(piece: Uint8Array): Uint8Array[] {
    const bytes = Buffer.from(piece.buffer, piece.byteOffset, piece.byteLength)
    const all = this.#rest.length === 0 ? bytes : Buffer.concat([this.#rest, bytes])
    const frames: Uint8Array[] = []
    let at = 0
    while (all.length - at >= LENGTH_BYTES) {
      const length = all.readUInt16BE(at)
      if (length === 0 || length > FRAME_MAX) throw new RangeError(`a frame of ${length} bytes`)
      const end = at + LENGTH_BYTES + length
      if (end > all.length) break
      frames.push(all.subarray(at + LENGTH_BYTES, end))
      at = end
    }
    // A view would keep the whole piece in memory.
    this.#rest = Buffer.from(all.subarray(at))
    return frames
  }
}
