import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { isLogBlank } from '../../../../src/host/distribution/etcd/blank-log.ts'
import { encodeFrame, HARD_STATE_RECORD } from '../../../../src/host/distribution/etcd/wal.ts'
import { testDirectory } from '../../../directories.ts'

/** A raftpb.HardState with term 2 and no vote. */
const hardState = (commit: number) =>
  encodeFrame({ type: HARD_STATE_RECORD, crc: 0, data: Uint8Array.of(0x08, 2, 0x10, 0, 0x18, commit) })

it.each([
  ['empty if it has a Raft term but no committed entry', [0], true],
  ['not empty if it has a committed entry', [0, 1], false],
])('muster treats an etcd write-ahead log as %s', (_, commits, isBlank) => {
  const directory = testDirectory()
  const wal = join(directory, 'member/wal')
  mkdirSync(wal, { recursive: true })
  const log = Buffer.concat([...commits.map(hardState), Buffer.alloc(64)])
  writeFileSync(join(wal, '0000000000000000-0000000000000000.wal'), log)
  expect(isLogBlank(directory)).toBe(isBlank)
})
