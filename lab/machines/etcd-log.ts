/** Simulates the damage that a power cut can do to the write-ahead log of a new etcd member. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const SEGMENT = 'member/wal/0000000000000000-0000000000000000.wal'
/** The size of the length field before each record. */
const FRAME_BYTES = 8
/** A new etcd WAL starts with three records: a checksum, metadata and an empty snapshot. */
const HEAD_RECORDS = 3

function endOfHead(log: Buffer): number {
  let end = 0
  for (let i = 0; i < HEAD_RECORDS; i++) end += FRAME_BYTES + 8 * Math.ceil(log.readUInt32LE(end) / 8)
  return end
}

/** Resets the log to its state just after creation, before etcd has written the members. */
export function blankLog(etcdDirectory: string): void {
  const path = join(etcdDirectory, SEGMENT)
  const log = readFileSync(path)
  writeFileSync(path, log.fill(0, endOfHead(log)))
  rmSync(join(etcdDirectory, 'member/snap/db'))
}

/** Corrupts a record so that its checksum fails. A corrupt length would look like a torn write, which etcd repairs. */
export function corruptLog(etcdDirectory: string): void {
  const path = join(etcdDirectory, SEGMENT)
  const log = readFileSync(path)
  const start = endOfHead(log)
  const last = start + FRAME_BYTES + log.readUInt32LE(start) - 1
  log.writeUInt8(log.readUInt8(last) ^ 1, last)
  writeFileSync(path, log)
}
