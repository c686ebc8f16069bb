/** What a power cut leaves in the few milliseconds between etcd's making its log and writing the members into it. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Checksum, metadata and an empty snapshot. */
const HEAD_RECORDS = 3

/** Takes the data of a stopped etcd back to that moment. */
export function blankLog(etcdDirectory: string): void {
  const path = join(etcdDirectory, 'member/wal/0000000000000000-0000000000000000.wal')
  const log = readFileSync(path)
  let end = 0
  for (let i = 0; i < HEAD_RECORDS; i++) end += 8 + 8 * Math.ceil(log.readUInt32LE(end) / 8)
  writeFileSync(path, log.fill(0, end))
  rmSync(join(etcdDirectory, 'member/snap/db'))
}
