/**
 * Adds and verifies the header of muster's binary files. All versions use this layout, with big-endian numbers:
 *
 *     magic (8 bytes) ‖ version (4) ‖ body length (4) ‖ SHA-256 of the preceding fields and the body (32) ‖ body
 */
import { createHash, timingSafeEqual } from 'node:crypto'

const MAGIC_LENGTH = 8
const PREFIX_LENGTH = MAGIC_LENGTH + 8
const HEADER_LENGTH = PREFIX_LENGTH + 32
/** The size limit of a state file without its header: 16 times the largest plan (4,096 nodes at 1 KiB each). */
const BODY_BYTES_MAX = 64 * 1024 * 1024
export const STATE_FILE_BYTES_MAX = HEADER_LENGTH + BODY_BYTES_MAX

export type OpenedEnvelope =
  | { readonly kind: 'body'; readonly version: number; readonly body: Uint8Array }
  | { readonly kind: 'newer'; readonly version: number }
  | { readonly kind: 'damaged'; readonly reason: string }

export function wrapInEnvelope(magic: string, version: number, body: Uint8Array): Uint8Array {
  if (body.length > BODY_BYTES_MAX) {
    throw new RangeError(`${body.length} bytes exceed the size limit of a state file`)
  }

  const prefix = Buffer.alloc(PREFIX_LENGTH)
  prefix.write(magic, 'latin1')
  prefix.writeUInt32BE(version, MAGIC_LENGTH)
  prefix.writeUInt32BE(body.length, MAGIC_LENGTH + 4)
  return Buffer.concat([prefix, checksum(prefix, body), body])
}

export function openEnvelope(magic: string, supportedVersion: number, bytes: Uint8Array): OpenedEnvelope {
  const file = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  if (file.length === 0) return damaged('it is empty')
  if (file.length < HEADER_LENGTH) return damaged(`it ends after ${file.length} bytes, within its header`)
  if (file.toString('latin1', 0, MAGIC_LENGTH) !== magic) return damaged('its header has the wrong file type')

  const fileVersion = file.readUInt32BE(MAGIC_LENGTH)
  const length = file.readUInt32BE(MAGIC_LENGTH + 4)
  const body = file.subarray(HEADER_LENGTH)
  if (body.length !== length) return damaged(`it should contain ${length} bytes, but contains ${body.length}`)

  const prefix = file.subarray(0, PREFIX_LENGTH)
  if (!timingSafeEqual(file.subarray(PREFIX_LENGTH, HEADER_LENGTH), checksum(prefix, body))) {
    return damaged('its checksum is wrong')
  }

  if (fileVersion > supportedVersion) return { kind: 'newer', version: fileVersion }
  return { kind: 'body', version: fileVersion, body }
}

const damaged = (reason: string): OpenedEnvelope => ({ kind: 'damaged', reason })

function checksum(prefix: Uint8Array, body: Uint8Array): Buffer {
  return createHash('sha256').update(prefix).update(body).digest()
}
