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
import { ensureDataOwnership } from '../../../../src/host/distribution/reconciler/data-ownership.ts'
import { useSharedDirectory } from '../../../directories.ts'

const MACHINES = { self: { name: 'a' }, members: [{ name: 'b' }] }
const OURS = digest('a1'.repeat(32))
const OTHERS = digest('b2'.repeat(32))
const directory = useSharedDirectory()

let disks = 0

/** Applies the desired state of datastore epoch 2. Returns the steps taken, then the new epoch or the problem code. */
async function reconcile(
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
    quarantine: async () => {
      isPresent = false
      rmSync(markerPath)
      done.push('aside')
    },
    explainForeign: () => null,
    throwIfSuperseded: () => undefined,
  }
  try {
    await ensureDataOwnership(
      data,
      { action, genesis: OURS, epoch: 2, ...MACHINES },
      isMember,
      isBootstrapBroken,
    )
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
        expect(await reconcile(action, found)).toEqual(['end', 'datastore.foreign-data'])
      expect(await reconcile(action, { genesis: OTHERS }, { isMember: false })).toEqual([
        'end',
        'datastore.foreign-data',
      ])
    },
  )

  it('is replaced by the server’s previous data if a snapshot restore was interrupted', async () => {
    expect(await reconcile('run', { genesis: OTHERS }, { isHalfRestored: true })).toEqual([
      'end',
      'undo',
      'epoch 2',
    ])
  })
})

it('a server moves the etcd data of an earlier datastore aside only before initialising or joining the new datastore', async () => {
  expect(await reconcile('initialise', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await reconcile('join', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await reconcile('run', { epoch: 1 })).toEqual(['end', 'datastore.foreign-data'])
})

it('a server whose bootstrap failed moves the partial datastore aside before initialising the datastore again', async () => {
  expect(await reconcile('initialise', {})).toEqual(['epoch 2'])
  expect(await reconcile('initialise', {}, { isBootstrapBroken: true })).toEqual(['aside', 'epoch 2'])
})

it('a server reports datastore.no-data for an empty etcd data directory, unless the server is about to initialise or join etcd', async () => {
  expect(await reconcile('initialise', null)).toEqual(['epoch 2'])
  expect(await reconcile('join', { epoch: 1, isPresent: false })).toEqual(['epoch 2'])
  expect(await reconcile('run', null)).toEqual(['datastore.no-data'])
})

it('a server that was removed from etcd moves its old etcd data aside only when rejoining etcd', async () => {
  expect(await reconcile('run', {}, { wasRemoved: true })).toEqual(['end', 'datastore.member-removed'])
  expect(await reconcile('join', {}, { wasRemoved: true })).toEqual(['aside', 'epoch 2'])
})

it('a server that is demoted to an agent moves its datastore aside', async () => {
  expect(await reconcile('run', {}, { isMember: false })).toEqual(['aside', 'epoch none'])
  expect(await reconcile('run', null, { isMember: false })).toEqual(['epoch none'])
})
