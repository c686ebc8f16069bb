import { join } from 'node:path'
import { expect, it } from 'vitest'
import {
  type CopyFacts,
  judgeCopy,
  SET_ASIDE_AFTER_MS,
} from '../../../src/features/volumes/core/standby-copies.ts'
import { readAncestry } from '../../../src/features/volumes/standby/ancestry.ts'

const HEIR = { ancestry: ['first 12-34', 'second 12-34'], awaitsStandby: false }
const REPLACEMENT = { ancestry: ['first 12-99'], awaitsStandby: false }
const copyOf = (source: string | null) => ({ path: '/storage/till', source })

it.each<[string, Partial<CopyFacts>, ReturnType<typeof judgeCopy>]>([
  ['whose data the volume has', {}, 'delete'],
  ['of 0.10.0 whose data the volume has', { copy: copyOf('first') }, 'delete'],
  ['that is only a leftover', { copy: copyOf(null), successors: [] }, 'delete'],
  ['of a pairing that goes on', { isPaired: true }, 'keep'],
  ['that no other standby has replaced yet', { successors: [{ ...HEIR, awaitsStandby: true }] }, 'keep'],
  [
    'whose volume has only just lost its data',
    { successors: [], unconfirmedMs: SET_ASIDE_AFTER_MS - 1 },
    'keep',
  ],
  ['whose volume’s machine does not answer', { successors: [] }, 'set-aside'],
  ['whose volume has another directory', { successors: [REPLACEMENT], isPaired: true }, 'set-aside'],
])('a copy %s', (_, changes, verdict) => {
  const facts = {
    copy: copyOf('first 12-34'),
    successors: [HEIR],
    isPaired: false,
    unconfirmedMs: SET_ASIDE_AFTER_MS,
  }
  expect(judgeCopy({ ...facts, ...changes })).toBe(verdict)
})

it.each([
  ['0.10.0', ['first']],
  ['0.11.0', ['first', 'first 12-1799580000000000000', 'standby 34-1799580060000000000']],
])('opens the stored ancestry of %s', async (release, ancestry) => {
  const volume = join(import.meta.dirname, '../../fixtures/volume-ancestry', release)
  expect(await readAncestry(volume, true)).toEqual(ancestry)
})
