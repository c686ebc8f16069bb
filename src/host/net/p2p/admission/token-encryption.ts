/**
 * Implements libp2p's private network protocol: a nonce exchange, then XSalsa20 with the pre-shared key.
 *
 * This replaces @libp2p/pnet, whose cipher never frees its WebAssembly memory (up to 3.0.27), so that one large frame
 * or 6,000 unauthenticated handshakes break all connections for good (https://github.com/libp2p/js-libp2p/pull/3585).
 * It also accepts several keys, for token rotation.
 */
import type { AbortOptions, ConnectionProtector, MessageStream } from '@libp2p/interface'
import { AbstractMessageStream, byteStream, type SendResult } from '@libp2p/utils'
import { xsalsa20 } from '@noble/ciphers/salsa.js'
import type { Keyring } from './keyring.ts'

const NONCE_BYTES = 24
const BLOCK_BYTES = 64

/** The multistream-select header that every dialler sends first. This known plaintext identifies the key in use. */
const MULTISTREAM_HEADER = new TextEncoder().encode('\x13/multistream/1.0.0\n')
/**
 * How many bytes of an inbound connection are decrypted with each pre-shared key to find the key that the peer uses.
 * The right key yields libp2p's fixed protocol header. At this length, a chance match is negligible.
 */
const PROBE_BYTES = 12

export function encryptWithToken(keyring: Keyring): () => ConnectionProtector {
  return () => ({
    protect: async (connection, options) => {
      const localNonce = crypto.getRandomValues(new Uint8Array(NONCE_BYTES))
      keyring.recordSentNonce(localNonce)

      const bytes = byteStream(connection)
      const [remoteNonce] = await Promise.all([
        bytes.read({ ...options, bytes: NONCE_BYTES }),
        bytes.write(localNonce, options),
      ])
      const nonces = { local: localNonce, remote: remoteNonce.subarray() }
      keyring.recordReceivedNonce(connection, nonces.remote)

      const isOutbound = connection.direction === 'outbound'
      const address = addressOf(connection)
      const keys = isOutbound ? ([keyring.chooseKeyForDial(address)] as const) : keyring.keys
      return new PrivateStream(bytes.unwrap(), nonces, keys, (key) => {
        if (key === undefined) return keyring.recordForeignKey(connection)
        keyring.recordConnectionKey(connection, key)
        if (isOutbound) keyring.recordDialSuccess(address)
      })
    },
  })
}

const addressOf = (connection: object): string =>
  'remoteAddr' in connection ? String(connection.remoteAddr) : ''

type Bytes = Uint8Array | Parameters<AbstractMessageStream['sendData']>[0]

export class XSalsa20 {
  readonly #key: Uint8Array
  readonly #nonce: Uint8Array
  #processedBytes = 0

  constructor(key: Uint8Array, nonce: Uint8Array) {
    this.#key = key
    this.#nonce = nonce
  }

  /** Encrypts or decrypts the next bytes of the stream. Throws when the block counter overflows after 256 GiB. */
  update(data: Bytes): Uint8Array {
    const blockOffset = this.#processedBytes % BLOCK_BYTES
    const buffer = new Uint8Array(blockOffset + data.byteLength)
    let offset = blockOffset
    for (const chunk of data instanceof Uint8Array ? [data] : data) {
      buffer.set(chunk, offset)
      offset += chunk.length
    }

    xsalsa20(this.#key, this.#nonce, buffer, buffer, Math.floor(this.#processedBytes / BLOCK_BYTES))
    this.#processedBytes += data.byteLength
    return buffer.subarray(blockOffset)
  }
}

interface Nonces {
  readonly local: Uint8Array
  readonly remote: Uint8Array
}

type Keys = readonly [Uint8Array, ...Uint8Array[]]

class PrivateStream extends AbstractMessageStream {
  readonly #inner: MessageStream
  readonly #nonces: Nonces
  readonly #keys: Keys
  readonly #onKey: (key: Uint8Array | undefined) => void
  #bufferedBytes = new Uint8Array()
  #inbound: XSalsa20 | null = null
  #outbound: XSalsa20 | null = null

  /**
   * Wraps `inner` in encryption. `onKey` is called with the pre-shared key in `keys` that the peer turns out to use. If
   * the peer uses none of them, `onKey` gets undefined, and the connection is closed.
   */
  constructor(
    inner: MessageStream,
    nonces: Nonces,
    keys: Keys,
    onKey: (key: Uint8Array | undefined) => void,
  ) {
    super({ direction: inner.direction, log: inner.log.newScope('pnet') })
    this.#inner = inner
    this.#nonces = nonces
    this.#keys = keys
    this.#onKey = onKey

    inner.addEventListener('message', ({ data }) => {
      for (const chunk of data instanceof Uint8Array ? [data] : data) this.#handleChunk(chunk)
    })
    inner.addEventListener('drain', () => this.onMuxerDrain())
    inner.addEventListener('close', ({ error, local }) => {
      if (error === undefined) this.onTransportClosed()
      else if (local === true) this.abort(error)
      else this.onRemoteReset()
    })
  }

  #handleChunk(chunk: Uint8Array): void {
    if (this.#inbound !== null) {
      this.onData(this.#inbound.update(chunk))
      return
    }

    this.#bufferedBytes = Buffer.concat([this.#bufferedBytes, chunk])
    if (this.#bufferedBytes.length < PROBE_BYTES) return
    const key = this.#keys.find((candidate) => this.#decryptsHeader(candidate))
    this.#onKey(key)
    // Without the key, the data decrypts to random bytes, which can look like a message that never completes.
    if (key === undefined) {
      this.abort(new Error('the peer uses another network token'))
      return
    }

    this.#inbound = new XSalsa20(key, this.#nonces.remote)
    this.#outbound ??= new XSalsa20(key, this.#nonces.local)
    this.onData(this.#inbound.update(this.#bufferedBytes))
  }

  #decryptsHeader(key: Uint8Array): boolean {
    const plaintext = new XSalsa20(key, this.#nonces.remote).update(
      this.#bufferedBytes.subarray(0, PROBE_BYTES),
    )
    return Buffer.compare(plaintext, MULTISTREAM_HEADER.subarray(0, PROBE_BYTES)) === 0
  }

  override sendData(data: Exclude<Bytes, Uint8Array>): SendResult {
    // For an outbound connection, create the cipher from the first pre-shared key on the first write. For an inbound
    // connection, the cipher was already created from the key that the peer used.
    this.#outbound ??= new XSalsa20(this.#keys[0], this.#nonces.local)
    const canSendMore = this.#inner.send(this.#outbound.update(data))
    return { sentBytes: data.byteLength, canSendMore }
  }

  override async close(options?: AbortOptions): Promise<void> {
    await this.#inner.close(options)
    this.onTransportClosed()
  }

  override sendReset(error: Error): void {
    this.#inner.abort(error)
  }

  override sendPause(): void {
    this.#inner.pause()
  }

  override sendResume(): void {
    this.#inner.resume()
  }
}
