/**
 * Encodes and decodes the frames of a TCP tunnel, which have a two-byte length prefix. The first payload byte is 1 to 4
 * for WireGuard datagrams and 0 for muster's control messages.
 */

/** The largest UDP payload over IPv4. */
const FRAME_MAX = 65_507
const LENGTH_BYTES = 2
/** The size of a keepalive, which is WireGuard's smallest message. */
const DATAGRAM_MIN = 32

export type TunnelMessage =
  /**
   * Asks the peer to start NAT hole punching. To avoid collisions, only the machine with the smaller node ID starts it.
   */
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

export function encodeTunnelMessage(message: TunnelMessage): Uint8Array {
  switch (message.kind) {
    case 'please':
      return Uint8Array.of(0, PLEASE)
    case 'turn':
      return Uint8Array.of(0, TURN, message.turn, Number(message.heard))
    case 'over':
      return Uint8Array.of(0, OVER, Number(message.direct))
    case 'ping':
    case 'pong':
      return Uint8Array.of(0, message.kind === 'ping' ? PING : PONG, message.token)
    case 'udp':
      return Uint8Array.of(0, UDP)
  }
}

/** Decodes a control message. Returns null for an unknown type, which may come from a newer release. */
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

/** Whether a frame looks like a WireGuard message. Only such frames are forwarded to WireGuard's port. */
export const isWireguardMessage = (frame: Uint8Array): boolean =>
  frame.length >= DATAGRAM_MIN && (frame[0] ?? 0) >= 1 && (frame[0] ?? 0) <= 4

export const isTunnelMessage = (frame: Uint8Array): boolean => frame.length > 1 && frame[0] === 0

/** Encodes several frames into one buffer, so that they can be sent with a single stream write. */
export function joinFrames(frames: readonly Uint8Array[]): Uint8Array {
  const bytes = frames.reduce((sum, frame) => sum + LENGTH_BYTES + frame.length, 0)
  const chunk = Buffer.allocUnsafe(bytes)
  let at = 0
  for (const frame of frames) {
    chunk.writeUInt16BE(frame.length, at)
    chunk.set(frame, at + LENGTH_BYTES)
    at += LENGTH_BYTES + frame.length
  }
  return chunk
}

export class FrameReader {
  #rest: Buffer = Buffer.alloc(0)

  read(chunk: Uint8Array): Uint8Array[] {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength)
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
    // Copy the incomplete frame, because a view would keep the whole chunk in memory.
    this.#rest = Buffer.from(all.subarray(at))
    return frames
  }
}
