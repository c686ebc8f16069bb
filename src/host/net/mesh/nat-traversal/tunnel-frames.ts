/**
 * Encodes and decodes the frames of a TCP tunnel, which have a two-byte length prefix. The first payload byte is 1 to 4
 * for WireGuard datagrams and 0 for muster's control messages.
 */

/** The largest UDP payload over IPv4. */
const FRAME_BYTES_MAX = 65_507
const LENGTH_BYTES = 2
/** The size of a keepalive, which is WireGuard's smallest message. */
const DATAGRAM_BYTES_MIN = 32

export type TunnelMessage =
  /**
   * Asks the peer to start NAT hole punching. To avoid collisions, only the machine with the smaller node ID starts it.
   */
  | { readonly kind: 'please' }
  /** Hands the next hole punching turn to the peer. `heard` says whether the peer's last packet arrived directly. */
  | { readonly kind: 'turn'; readonly turn: number; readonly heard: boolean }
  /** Ends a hole punching attempt and reports its result. */
  | { readonly kind: 'over'; readonly direct: boolean }
  | { readonly kind: 'ping'; readonly token: number }
  | { readonly kind: 'pong'; readonly token: number }
  /** Tells the peer to start pinging through the UDP relay. */
  | { readonly kind: 'udp' }

const TYPE_PUNCH_REQUEST = 1
const TYPE_PUNCH_TURN = 2
const TYPE_PUNCH_RESULT = 3
const TYPE_PING = 4
const TYPE_PONG = 5
const TYPE_UDP_RELAY = 6

export function encodeTunnelMessage(message: TunnelMessage): Uint8Array {
  switch (message.kind) {
    case 'please':
      return Uint8Array.of(0, TYPE_PUNCH_REQUEST)
    case 'turn':
      return Uint8Array.of(0, TYPE_PUNCH_TURN, message.turn, Number(message.heard))
    case 'over':
      return Uint8Array.of(0, TYPE_PUNCH_RESULT, Number(message.direct))
    case 'ping':
    case 'pong':
      return Uint8Array.of(0, message.kind === 'ping' ? TYPE_PING : TYPE_PONG, message.token)
    case 'udp':
      return Uint8Array.of(0, TYPE_UDP_RELAY)
  }
}

/** Decodes a control message. Returns null for an unknown type, which may come from a newer release. */
export function decodeTunnelMessage(frame: Uint8Array): TunnelMessage | null {
  const [, kind, first = 0, second = 0] = frame
  switch (kind) {
    case TYPE_PUNCH_REQUEST:
      return { kind: 'please' }
    case TYPE_PUNCH_TURN:
      return { kind: 'turn', turn: first, heard: second === 1 }
    case TYPE_PUNCH_RESULT:
      return { kind: 'over', direct: first === 1 }
    case TYPE_PING:
      return { kind: 'ping', token: first }
    case TYPE_PONG:
      return { kind: 'pong', token: first }
    case TYPE_UDP_RELAY:
      return { kind: 'udp' }
    default:
      return null
  }
}

/** Whether a frame looks like a WireGuard message. Only such frames are forwarded to WireGuard's port. */
export const isWireguardMessage = (frame: Uint8Array): boolean =>
  frame.length >= DATAGRAM_BYTES_MIN && (frame[0] ?? 0) >= 1 && (frame[0] ?? 0) <= 4

export const isTunnelMessage = (frame: Uint8Array): boolean => frame.length > 1 && frame[0] === 0

/** Encodes several frames into one buffer, so that they can be sent with a single stream write. */
export function joinFrames(frames: readonly Uint8Array[]): Uint8Array {
  const totalBytes = frames.reduce((sum, frame) => sum + LENGTH_BYTES + frame.length, 0)
  const chunk = Buffer.allocUnsafe(totalBytes)
  let offset = 0
  for (const frame of frames) {
    chunk.writeUInt16BE(frame.length, offset)
    chunk.set(frame, offset + LENGTH_BYTES)
    offset += LENGTH_BYTES + frame.length
  }
  return chunk
}

export class FrameReader {
  #incompleteFrame: Buffer = Buffer.alloc(0)

  read(chunk: Uint8Array): Uint8Array[] {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength)
    const buffer = this.#incompleteFrame.length === 0 ? bytes : Buffer.concat([this.#incompleteFrame, bytes])
    const frames: Uint8Array[] = []

    let offset = 0
    while (buffer.length - offset >= LENGTH_BYTES) {
      const length = buffer.readUInt16BE(offset)
      if (length === 0 || length > FRAME_BYTES_MAX) throw new RangeError(`a frame of ${length} bytes`)
      const end = offset + LENGTH_BYTES + length
      if (end > buffer.length) break
      frames.push(buffer.subarray(offset + LENGTH_BYTES, end))
      offset = end
    }

    // Copy the incomplete frame, because a view would keep the whole chunk in memory.
    this.#incompleteFrame = Buffer.from(buffer.subarray(offset))
    return frames
  }
}
