import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { digest } from '../../../../src/core/base/ids.ts'
import {
  type DataState,
  type Marker,
  readMarker,
  writeMarker,
} from '../../../../src/host/distribution/marker.ts'
import { ensureOwnData } from '../../../../src/host/distribution/reconciler/data-ownership.ts'

const COMPANY = { self: { name: 'a' }, members: [{ name: 'b' }] }
const OURS = digest('a1'.repeat(32))
const OTHERS = digest('b2'.repeat(32))
const directory = mkdtempSync(join(tmpdir(), 'muster-settle-'))
afterAll(() => rmSync(directory, { recursive: true }))

let disks = 0

/** An order of epoch 2 meets a disk. @returns what was done, then the new marker or the problem */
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

describe('data of another cluster, or of a later epoch,', () => {
  it.each(['initialise', 'join', 'run'] as const)('is left alone, whether it is to %s', async (action) => {
    for (const found of [{ genesis: OTHERS }, { epoch: 3 }])
      expect(await meets(action, found)).toEqual(['end', 'datastore.foreign-data'])
    expect(await meets(action, { genesis: OTHERS }, { isMember: false })).toEqual([
      'end',
      'datastore.foreign-data',
    ])
  })

  it('may be half of a restore, which is taken back', async () => {
    expect(await meets('run', { genesis: OTHERS }, { isHalfRestored: true })).toEqual([
      'end',
      'undo',
      'epoch 2',
    ])
  })
})

it('an earlier epoch is moved aside for a new beginning, and never for a member that shall go on', async () => {
  expect(await meets('initialise', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await meets('join', { epoch: 1 })).toEqual(['aside', 'epoch 2'])
  expect(await meets('run', { epoch: 1 })).toEqual(['end', 'datastore.foreign-data'])
})

it('a founding that was cut off begins anew', async () => {
  expect(await meets('initialise', {})).toEqual(['epoch 2'])
  expect(await meets('initialise', {}, { isBootstrapBroken: true })).toEqual(['aside', 'epoch 2'])
})

it('a disk without data gets a marker before a start, and makes no member that shall go on', async () => {
  expect(await meets('initialise', null)).toEqual(['epoch 2'])
  expect(await meets('join', { epoch: 1, isPresent: false })).toEqual(['epoch 2'])
  expect(await meets('run', null)).toEqual(['datastore.no-data'])
})

it('a member that was removed joins anew when it is told so', async () => {
  expect(await meets('run', {}, { wasRemoved: true })).toEqual(['end', 'datastore.member-removed'])
  expect(await meets('join', {}, { wasRemoved: true })).toEqual(['aside', 'epoch 2'])
})

it('a server that is an agent now has no use for its data', async () => {
  expect(await meets('run', {}, { isMember: false })).toEqual(['aside', 'epoch none'])
  expect(await meets('run', null, { isMember: false })).toEqual(['epoch none'])
})
