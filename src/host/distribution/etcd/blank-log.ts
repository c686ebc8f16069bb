/**
 * Detects an etcd write-ahead log without committed entries. etcd creates the log before it records the members. After
 * a power cut between these steps, etcd starts without members and waits for a leader forever. A joining member
 * is in this state until the leader's entries or snapshot have arrived, and it cannot become a voter before then.
 */
import { join } from 'node:path'
import { readPart } from '../../base/files/file-part.ts'
import { listDirectoryNames } from '../data-directory.ts'
import { parseCommitIndex, parseSegment } from './wal.ts'

const FIRST_SEGMENT = '0000000000000000-0000000000000000.wal'
/** How many bytes of etcd's write-ahead log to read. A new cluster's first commit is in the first few hundred bytes. */
const INSPECTED_BYTES = 16_384

/** Whether etcd has created its write-ahead log but committed nothing. Returns false if the log is unreadable. */
export function isLogBlank(etcdDirectory: string): boolean {
  const walDirectory = join(etcdDirectory, 'member/wal')
  const segments = listDirectoryNames(walDirectory).filter((name) => name.endsWith('.wal'))
  // A blank log consists of the first segment only.
  if (segments.join() !== FIRST_SEGMENT) return false

  try {
    const { records, rest: trailingBytes } = parseSegment(
      readPart(join(walDirectory, FIRST_SEGMENT), 0, INSPECTED_BYTES),
    )
    const hasReachedEnd = trailingBytes.length > 0 && trailingBytes.every((byte) => byte === 0)
    return hasReachedEnd && !records.some((record) => parseCommitIndex(record) > 0n)
  } catch {
    return false
  }
}
