import { cpSync, mkdirSync, readdirSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { writeDurably } from '../../../src/host/base/files/durable-file.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { openStateStore, type StateStore } from '../../../src/host/state/store.ts'
import { useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()
const [own, other, hidden] = [join(root, 'own'), join(root, 'other'), join(root, 'hidden')]
const REPLACED = { code: 'MUSTER_E_STATE_REPLACED' }

async function nodeIn(directory: string): Promise<StateStore<unknown>> {
  const store = await openStateStore(directory, { version: 1, parse: (value) => value })
  onTestFinished(store.close)
  await loadOrCreateIdentity(store)
  await store.save(directory)
  return store
}

function swap(): void {
  renameSync(own, hidden)
  renameSync(other, own)
}

it.each([
  ['takes the place of the state directory', swap],
  ['is copied into the state directory', () => cpSync(other, own, { recursive: true })],
  ['takes the place of the state directory during the write', () => setImmediate(swap)],
])('a save fails and overwrites nothing if another node’s state %s', async (_, replace) => {
  const store = await nodeIn(own)
  await nodeIn(other)
  const before = readFileSync(join(other, 'state'))
  replace()
  await expect(store.save('vote')).rejects.toMatchObject(REPLACED)
  expect(readFileSync(join(own, 'state'))).toEqual(before)
  expect(store.holdsOtherState()).toBe(true)
})

it('saves fail while the state directory is an empty mount point, and succeed when the directory is back', async () => {
  const store = await nodeIn(own)
  mkdirSync(other)
  swap()
  await expect(store.save('vote')).rejects.toMatchObject(REPLACED)
  await expect(writeDurably(join(own, 'events.json'), '')).rejects.toMatchObject(REPLACED)
  expect(readdirSync(own)).toEqual([])
  expect(store.holdsOtherState()).toBe(false)
  renameSync(hidden, own)
  await expect(store.save('vote')).resolves.toBeUndefined()
})
