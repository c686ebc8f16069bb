import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { resetDirectory } from '../../../src/host/state/reset.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { putFile, testDirectory } from '../../directories.ts'

const format = { version: 1, parse: (value: unknown) => value }
let directory: string

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'muster-reset-'))
})
afterEach(async () => {
  await rm(directory, { recursive: true, force: true })
})

/** Creates the state directory of a node that has run, and returns the node's ID. */
async function populateDirectory(): Promise<string> {
  const store = await openStateStore(directory, format)
  const { id } = await loadOrCreateIdentity(store)
  await store.save({ voted: 'for somebody' })
  await store.close()
  mkdirSync(join(directory, 'etcd', 'member'), { recursive: true })
  writeFileSync(join(directory, 'etcd', 'member', 'data'), 'precious')
  return id
}

describe('resetting the state directory', () => {
  it('moves the state, the identity key and the etcd data into a timestamped subdirectory, and returns that path', async () => {
    await populateDirectory()
    const before = readFileSync(join(directory, 'state'))
    const outcome = await resetDirectory(directory, new Date('2026-01-02T03:04:05Z'))
    const aside = join(directory, 'aside-2026-01-02T03-04-05.000Z')
    expect(outcome).toEqual({ backupDirectory: aside, moved: ['state', 'identity', 'etcd'] })
    expect(readFileSync(join(aside, 'state'))).toEqual(before)
    expect(readFileSync(join(aside, 'etcd', 'member', 'data'), 'utf8')).toBe('precious')
    expect(readdirSync(directory).sort()).toEqual([basename(aside), 'lock'])
  })

  it('gives the node a new identity at the next start', async () => {
    const id = await populateDirectory()
    await resetDirectory(directory)
    expect(await populateDirectory()).not.toBe(id)
  })

  it('does not touch the files that an earlier reset moved aside', async () => {
    await populateDirectory()
    const first = await resetDirectory(directory, new Date(1))
    await populateDirectory()
    const second = await resetDirectory(directory, new Date(2))
    for (const { backupDirectory: aside } of [first, second])
      expect(existsSync(join(aside ?? '', 'identity'))).toBe(true)
  })

  it('is refused while a daemon has the directory locked', async () => {
    await populateDirectory()
    const store = await openStateStore(directory, format)
    await expect(resetDirectory(directory)).rejects.toMatchObject({ code: 'MUSTER_E_STATE_IN_USE' })
    await store.close()
    expect(existsSync(join(directory, 'identity'))).toBe(true)
  })

  it('does nothing if the directory is missing or empty', async () => {
    expect(await resetDirectory(join(directory, 'absent'))).toEqual({ backupDirectory: null, moved: [] })
    expect(existsSync(join(directory, 'absent'))).toBe(false)
    expect(await resetDirectory(directory)).toEqual({ backupDirectory: null, moved: [] })
  })

  it('fails with EBUSY if the etcd directory is a mount point, and succeeds after the unmount', {
    tags: ['root'],
  }, async () => {
    await populateDirectory()
    const data = join(directory, 'etcd')
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k', 'tmpfs', data])
    try {
      await expect(resetDirectory(directory)).rejects.toMatchObject({
        message: expect.stringContaining('EBUSY'),
      })
    } finally {
      execFileSync('umount', [data])
    }
    const outcome = await resetDirectory(directory)
    expect(outcome.moved).toEqual(['etcd'])
  })
})

it('a reset moves nothing if a service cannot be stopped, and can be repeated', async () => {
  const stateDirectory = testDirectory()
  putFile(join(stateDirectory, 'state'), 'votes')
  const stopServices = () => Promise.reject(new Error('etcd keeps running'))
  await expect(resetDirectory(stateDirectory, new Date(), stopServices)).rejects.toThrow('etcd keeps running')

  expect(readdirSync(stateDirectory).sort()).toEqual(['lock', 'state'])
  expect((await resetDirectory(stateDirectory)).moved).toEqual(['state'])
})
