/**
 * etcd makes its write-ahead log first, and then writes into it who the members are. After a power cut between the
 * two it starts as part of a cluster without members, and waits for a leader for ever.
 */
import { join } from 'node:path'
import { readPart } from '../../base/files/file-part.ts'
import { namesIn } from '../data-directory.ts'

const FIRST_SEGMENT = '0000000000000000-0000000000000000.wal'
/** A founder commits within the first few hundred. The rest of the segment is zeros. */
const LOOKED_AT_BYTES = 16_384
/** A record's length in the low bytes, its padding in the last one (etcd's wal/encoder.go). */
const FRAME_BYTES = 8
/** How a record with raft's term and commit index begins: field 1, the type, is 3 (walpb/record.proto). */
const HARD_STATE = 0x0803

/** Whether etcd has made its log, and committed nothing. False where that cannot be read. */
export function isLogBlank(etcdDirectory: string): boolean {
  const wal = join(etcdDirectory, 'member/wal')
  const segments = namesIn(wal).filter((name) => name.endsWith('.wal'))
  if (segments.join() !== FIRST_SEGMENT) return false
  const log = readPart(join(wal, FIRST_SEGMENT), 0, LOOKED_AT_BYTES)
  for (let at = 0; at + FRAME_BYTES + 2 <= log.length; ) {
    const bytes = log.readUInt32LE(at)
    if (bytes === 0) return log.subarray(at).every((byte) => byte === 0)
    if (log.readUInt16BE(at + FRAME_BYTES) === HARD_STATE) return false
    at += FRAME_BYTES + bytes + (log.readUInt8(at + FRAME_BYTES - 1) & 7)
  }
  return false
}
