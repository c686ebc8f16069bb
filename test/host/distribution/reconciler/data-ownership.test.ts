import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { digest } from '../../../../src/core/base/ids.ts'
import {
  type DataState,
  type Marker,
  readMarker,
  writeMarker,
} from '../../../../src/host/distribution/marker.ts'
import { ensureOwnData } from '../../../../src/host/distribution/reconciler/data-ownership.ts'
import { useSharedDirectory } from '../../../directories.ts'

const COMPANY = { self: { name: 'a' }, members: [{ name: 'b' }] }
const OURS = digest('a1'.repeat(32))
const OTHERS = digest('b2'.repeat(32))
const directory = useSharedDirectory()

let disks = 0

/** Applies a desired state of epoch 2 to a disk. Returns the actions, followed by the new marker or the problem. */
async function meets(
  action: 'initialise' | 'join' | 'run',
  found: { genesis?: Marker['genesis']; epoch?: number; isPresent?: boolean } | null,
  { isMember = true, isBootstrapBroken = false, wasRemoved = false, isHalfRestored = false } = {},
): Promise<string[]> {
  const markerPath = join(directory, `${disks++}`, 'marker.json')
  if (found !== null) await writeMarker(markerPath, { genesis: OURS, epoch: 2, ...found })
  let isPresent = found !== null && found.isPresent !== false
  const done: string[] = []
  const data = {
    path: directory,
    markerPath,
    read: (): DataState => ({ isPresent, hasLog: isPresent, marker: readMarker(markerPath) }),
    wasRemoved: () => wasRemoved,
    end: async () => done.push('end'),
    undoRestore: async () => {
      if (!isHalfRestored) return false
      isHalfRestored = false
      await writeMarker(markerPath, { genesis: OURS, epoch: 2 })
      return done.push('undo') > 0
    },
    setAside: async () => {
      isPresent = false
      rmSync(markerPath)
      done.push('aside')
    },
    explainForeign: () => null,
    throwIfSuperseded: () => undefined,
  }
  try {
    await ensureOwnData(data, { action, genesis: OURS, epoch: 2, ...COMPANY }, isMember, isBootstrapBroken)
    return [...done, `epoch ${readMarker(markerPath)?.epoch ?? 'none'}`]
  } catch (error) {
    return [...done, (error as { problem: { code: string } }).problem.code]
  }
}

describe('local etcd data that does not belong to the cluster’s current datastore', () => {
  it.each(['initialise', 'join', 'run'] as const)(
    'is left untouched and reported as datastore.foreign-data if the server is about to %s an etcd cluster',
    async (action) => {
      for (const found of [{ genesis: OTHERS }, { epoch: 3 }])
        expect(await meets(action, found)).toEqual(['end', 'datastore.foreign-data'])
      expect(await meets(action, { genesis: OTHERS }, { isMember: false })).toEqual([
        'end',
        'datastore.foreign-data',
      ])
    },
  )

  it('is replaced by the server’s previous data if a snapshot restore was interrupted', async () => {
    expect(await meets('run', { genesis: OTHERS }, { isHalfRestored: true })).toEqual([
      'end',
      'undo',
      'epoch 2',
    ])
  })
})

it('a server moves the etcd data of an earlier datastore aside only before initialising or joining the new datastore', async () => {
  expect(await meets('initialise', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await meets('join', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await meets('run', { epoch: 1 })).toEqual(['end', 'datastore.foreign-data'])
})

it('a server whose bootstrap failed moves the partial datastore aside before initialising the datastore again', async () => {
  expect(await meets('initialise', {})).toEqual(['epoch 2'])
  expect(await meets('initialise', {}, { isBootstrapBroken: true })).toEqual(['aside', 'epoch 2'])
})

it('a server reports datastore.no-data for an empty etcd data directory, unless the server is about to initialise or join etcd', async () => {
  expect(await meets('initialise', null)).toEqual(['epoch 2'])
  expect(await meets('join', { epoch: 1, isPresent: false })).toEqual(['epoch 2'])
  expect(await meets('run', null)).toEqual(['datastore.no-data'])
})

it('a server that was removed from etcd moves its old etcd data aside only when rejoining etcd', async () => {
  expect(await meets('run', {}, { wasRemoved: true })).toEqual(['end', 'datastore.member-removed'])
  expect(await meets('join', {}, { wasRemoved: true })).toEqual(['aside', 'epoch 2'])
})

it('a server that is demoted to an agent moves its datastore aside', async () => {
  expect(await meets('run', {}, { isMember: false })).toEqual(['aside', 'epoch none'])
  expect(await meets('run', null, { isMember: false })).toEqual(['epoch none'])
})
