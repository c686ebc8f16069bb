/** Checks the parts of change detection that need no file system of their own. */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Entry, readTree } from '../../../src/features/volumes/machine/tree.ts'
import { CopiedFiles, hasLeftTick, type Writers } from '../../../src/features/volumes/machine/unchanged.ts'
import { digestTree } from '../../../src/features/volumes/standby/copy-calls.ts'
import { putFile, testDirectory } from '../../directories.ts'

const JOB = { signal: new AbortController().signal, isUrgent: true }

it.for([
  ['is in an earlier tick', 10_004.25, 10_008.25, true],
  ['is in the current tick', 10_004.25, 10_004.25, false],
  ['is from before the clock was set back', 90_004.25, 10_004.25, true],
  ['has whole seconds, and may be in the current tick', 10_000, 11_000, false],
  ['has whole seconds, and is in an earlier tick', 10_000, 12_000, true],
  ['has whole seconds, and can be repeated because the clock was set back', 90_000, 10_000, false],
] as const)('whether a ctime is reliable if it %s', ([, changedAt, time, isReliable]) => {
  expect(hasLeftTick(changedAt, time)).toBe(isReliable)
})

it('an old file counts as unchanged only after a barrier and a successful copy', async () => {
  const entry = new Entry('books', '1 5 1000.25', 'f', 1, 8)
  const copied = new CopiedFiles(join(testDirectory(), 'till'))
  const isUnchangedAfter = async (writers: Writers, copy = async (): Promise<void> => undefined) => {
    await copied.update([entry], writers, JOB, copy).catch(() => undefined)
    return copied.isUnchanged(entry)
  }

  expect(await isUnchangedAfter({ kind: 'running', pause: (job) => job([]) })).toBe(true)
  expect(await isUnchangedAfter({ kind: 'running', pause: async () => undefined })).toBe(false)
  expect(await isUnchangedAfter({ kind: 'frozen', pods: [] })).toBe(true)
  expect(await isUnchangedAfter({ kind: 'frozen', pods: [] }, () => Promise.reject(new Error()))).toBe(false)
})

it('a listing reuses the entries of the previous one, and notices a deleted file', async () => {
  const directory = testDirectory()
  for (const name of ['a b', 'c\n']) putFile(join(directory, name), name)
  const previous = await readTree(directory, JOB)
  expect(previous.get('a b')).toMatchObject({ type: 'f', links: 1, size: 3 })
  expect(await readTree(directory, JOB, { previous })).toBe(previous)

  const withDeleted = new Map(previous).set('gone', new Entry('gone', '1 0 1.5', 'f', 1, 0))
  expect(await readTree(directory, JOB, { previous: withDeleted })).toEqual(previous)
})

it('the digest of many files is the one that 0.10.0 computes', async () => {
  const entries = Array.from({ length: 45_000 }, (_, index) => {
    const size = index % 3 === 0 ? index : 10
    return new Entry(
      `caf\xe9/${(index * 7_919) % 45_007}`,
      `1 ${size} 1.5`,
      index % 50 === 0 ? 'd' : 'f',
      1,
      0,
    )
  })
  const lines = entries.map(({ path, type, size }) => `${type} ${type === 'f' ? size : 0} ${path}`)
  expect(await digestTree(entries.map((entry) => [entry.path, entry] as const))).toBe(
    createHash('sha256').update(lines.sort().join('\0')).digest('hex'),
  )
})
