/**
 * Encodes and decodes etcd's write-ahead log, whose format is the same from 3.0 to 3.6 (wal/encoder.go,
 * walpb/record.proto). Each record has a length prefix, padding to 8 bytes, and a running CRC-32C of all data so far.
 */
import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire'

export interface WalRecord {
  readonly type: number
  readonly crc: number
  readonly data: Uint8Array
}

/** The type code of the record in etcd's write-ahead log that contains the cluster ID and member ID. */
export const METADATA_RECORD = 1
/** The type code of the records in etcd's write-ahead log that contain the Raft term and commit index. */
export const HARD_STATE_RECORD = 3

/**
 * Parses one write-ahead log file. `rest` is the preallocated space after the last record, and is normally all zeros.
 * Throws if a record is truncated or has an unknown format.
 */
export function parseSegment(file: Buffer): { records: WalRecord[]; rest: Buffer } {
  const records: WalRecord[] = []
  let offset = 0
  while (offset + 8 <= file.length) {
    // The 8-byte prefix has the length in its low bytes, and the amount of padding in the low bits of its last byte.
    const length = file.readUIntLE(offset, 6)
    if (length === 0) break
    if (offset + 8 + length > file.length) throw new Error('a record in etcd’s write-ahead log is truncated')
    records.push(parseRecord(file.subarray(offset + 8, offset + 8 + length)))
    offset += 8 + length + (file.readUInt8(offset + 7) & 7)
  }
  return { records, rest: file.subarray(offset) }
}

function parseRecord(bytes: Uint8Array): WalRecord {
  const reader = new BinaryReader(bytes)
  let record: WalRecord = { type: 0, crc: 0, data: new Uint8Array() }
  while (reader.pos < reader.len) {
    const [field] = reader.tag()
    if (field === 1) record = { ...record, type: reader.uint32() }
    else if (field === 2) record = { ...record, crc: reader.uint32() }
    else if (field === 3) record = { ...record, data: reader.bytes() }
    else throw new Error(`a record in etcd’s log has the unknown field ${field}`)
  }
  return record
}

/** Returns the commit index of a hard state record (field 3 of raftpb.HardState), or 0 for any other record. */
export function parseCommitIndex({ type, data }: WalRecord): bigint {
  if (type !== HARD_STATE_RECORD) return 0n

  const reader = new BinaryReader(data)
  while (reader.pos < reader.len) {
    const [field, wireType] = reader.tag()
    if (field === 3) return BigInt(reader.uint64())
    reader.skip(wireType)
  }
  return 0n
}

export function encodeFrame({ type, crc, data }: WalRecord): Buffer {
  const writer = new BinaryWriter().tag(1, WireType.Varint).uint32(type).tag(2, WireType.Varint).uint32(crc)
  if (data.length > 0) writer.tag(3, WireType.LengthDelimited).bytes(data)
  const record = writer.finish()

  const padding = (8 - (record.length % 8)) % 8
  const frame = Buffer.alloc(8 + record.length + padding)
  frame.writeUIntLE(record.length, 0, 6)
  if (padding > 0) frame.writeUInt8(0x80 | padding, 7)
  frame.set(record, 8)
  return frame
}

/** The lookup table for CRC-32C (the reflected Castagnoli polynomial). Node's `crc32` uses a different polynomial. */
const CRC_TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1
  return crc
})

export function crc32c(previousCrc: number, data: Uint8Array): number {
  let crc = ~previousCrc
  for (const byte of data) crc = (CRC_TABLE[(crc ^ byte) & 0xff] ?? 0) ^ (crc >>> 8)
  return ~crc >>> 0
}
