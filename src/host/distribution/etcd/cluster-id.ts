/**
 * Gives restored etcd data a cluster ID of its own.
 *
 * etcd derives the IDs of cluster and member from the peer URL and a token, and k3s and k0s cannot be given that
 * token. So the second restore at one address gets the IDs of the first, and the former members take the restored
 * server for their lagging peer. Their leader, still shutting down, once sent it the whole old log: the backup was
 * overwritten, and the server had three members and no quorum. With another cluster ID, etcd refuses them.
 *
 * The ID is stored only in the head of each file of the write-ahead log. Its format is the same from etcd 3.0 to 3.6:
 * records, each with its length, padded to 8 bytes, and with a CRC-32C of all data up to it.
 */
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire'
import { errorText } from '../../../core/base/error-text.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { Marker } from '../marker.ts'

interface WalRecord {
  readonly type: number
  readonly crc: number
  readonly data: Uint8Array
}

const METADATA = 1

/**
 * @param directory etcd's data, straight from a restore. If this is cut off, the restore must be repeated.
 * @returns why the ID stays. A later etcd may have another format, and that must not prevent a restore.
 */
export async function renewClusterId(directory: string, { genesis, epoch }: Marker): Promise<string | null> {
  const wal = join(directory, 'member/wal')
  const files = await readLog(wal).catch(errorText)
  if (typeof files === 'string') return files
  const id = createHash('sha256').update(`${genesis} ${epoch}`).digest().readBigUInt64BE()
  let crc = 0
  for (const { name, records } of files) {
    const frames = records.map(({ type, data: before }) => {
      const data = type === METADATA ? withClusterId(before, id) : before
      crc = crc32c(crc, data)
      return frameOf({ type, crc, data })
    })
    await writeDurably(join(wal, name), Buffer.concat(frames))
  }
  return null
}

async function readLog(wal: string): Promise<{ name: string; records: WalRecord[] }[]> {
  const names = (await readdir(wal)).filter((name) => name.endsWith('.wal')).sort()
  const files = await Promise.all(
    names.map(async (name) => ({ name, records: recordsOf(await readFile(join(wal, name))) })),
  )
  const records = files.flatMap((file) => file.records)
  if (!records.some(({ type }) => type === METADATA)) throw new Error('etcd’s log has no cluster ID')
  let crc = 0
  for (const record of records) {
    crc = crc32c(crc, record.data)
    if (crc !== record.crc) throw new Error('a checksum in etcd’s log is not the expected one')
  }
  return files
}

function withClusterId(metadata: Uint8Array, id: bigint): Uint8Array {
  const reader = new BinaryReader(metadata)
  const writer = new BinaryWriter()
  while (reader.pos < reader.len) {
    const [field, wire] = reader.tag()
    const value = reader.skip(wire)
    if (field === 2) writer.tag(field, wire).uint64(id)
    else writer.tag(field, wire).raw(value)
  }
  return writer.finish()
}

/** etcd allocates the file in advance, so zeros follow the last record. */
function recordsOf(file: Buffer): WalRecord[] {
  const records: WalRecord[] = []
  for (let at = 0; at + 8 <= file.length; ) {
    const length = file.readUIntLE(at, 6)
    if (length === 0) break
    records.push(recordOf(file.subarray(at + 8, at + 8 + length)))
    at += 8 + length + (file.readUInt8(at + 7) & 7)
  }
  return records
}

function recordOf(bytes: Uint8Array): WalRecord {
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

function frameOf({ type, crc, data }: WalRecord): Buffer {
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

/** Castagnoli's polynomial, reflected. Node's `crc32` has another. */
const CRC_TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1
  return crc
})

function crc32c(before: number, data: Uint8Array): number {
  let crc = ~before
  for (const byte of data) crc = (CRC_TABLE[(crc ^ byte) & 0xff] ?? 0) ^ (crc >>> 8)
  return ~crc >>> 0
}
