/** Tests that a set-aside directory counts as harmless only if all its writes are known to exist elsewhere. */
import { cpSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { Origin } from '../../../src/features/volumes/core/copies.ts'
import type { PairingMove } from '../../../src/features/volumes/core/pairing.ts'
import { afterRewind, obsoletePaths, type Placement } from '../../../src/features/volumes/core/placement.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { writePairings } from '../../../src/features/volumes/kubernetes/pairings.ts'
import { QuarantinedCopies } from '../../../src/features/volumes/machine/quarantined-copies.ts'
import { commitPlacement, readOrigin } from '../../../src/features/volumes/placement/reconcile.ts'
import { defined } from '../../defined.ts'
import { testDirectory } from '../../directories.ts'
import { idleServer, orderOf } from './idle-server.ts'
import { PAIRING } from './pairing-fixtures.ts'

const lostWrites = { from: Date.UTC(2026, 11, 20, 9, 32, 1), to: Date.UTC(2026, 11, 20, 9, 32, 34) }

/** Commits a job that takes the volume from d to b, and returns the origins that each path would record on d. */
async function originsAfter(job: Parameters<typeof orderOf>[0], move?: PairingMove) {
  const { server, putRecord } = idleServer()
  putRecord({ order: orderOf({ ...job, to: 'b' }) })
  if (move !== undefined) await writePairings(server.api, null, [{ ...PAIRING, move, lostWrites }])
  const volume = defined((await readInventory(server.api)).volumes[0])
  const placements: Placement[] = []
  Object.assign(server.placements, { publish: async (placement: Placement) => placements.push(placement) })
  await commitPlacement(server, volume, 'b', async () => undefined)

  return {
    retired: await readOrigin(server, volume, 'd'),
    withdrawn: obsoletePaths(placements, 'd')[0]?.origin,
    rewound: obsoletePaths(placements.map(afterRewind), 'd')[0]?.origin,
  }
}

it.for<[string, Parameters<typeof originsAfter>, Origin]>([
  ['a restore', [{ kind: 'restore' }], { reason: 'replaced' }],
  ['a failover', [{ kind: 'move', pairing: PAIRING.id }, 'failover'], { reason: 'failover', lostWrites }],
  ['a move whose pairing is gone', [{ kind: 'move', pairing: PAIRING.id }], { reason: 'unknown' }],
])('every path records the same origin after %s', async ([, args, origin]) => {
  expect(await originsAfter(...args)).toEqual({ retired: origin, withdrawn: origin, rewound: origin })
})

it.for<[string, Parameters<typeof originsAfter>]>([
  ['move', [{ kind: 'move' }]],
  ['handover', [{ kind: 'move', pairing: PAIRING.id }, 'handover']],
])('the original of a %s is harmless, unless the datastore has gone back since', async ([, args]) => {
  const origin = { reason: 'move' }
  expect(await originsAfter(...args)).toEqual({ retired: origin, withdrawn: origin, rewound: undefined })
})

it('after a restart, only the problem of a harmless directory suggests deleting it', async () => {
  const directory = testDirectory()
  const volume = join(directory, 'till')
  const origins: Origin[] = [{ reason: 'move' }, { reason: 'failover', lostWrites }]
  const before = new QuarantinedCopies(join(directory, 'state'))
  for (const [time, origin] of origins.entries()) {
    mkdirSync(volume)
    await before.add(volume, time, origin)
  }
  // muster 0.10.0 recorded no origin.
  mkdirSync(`${volume}.aside-20261220T073018.000Z`)

  const after = new QuarantinedCopies(join(directory, 'state'))
  await after.scan()
  expect(after.problems().map(({ message, hint }) => [message, hint.includes('discard')])).toEqual([
    [expect.stringContaining('no write was lost'), true],
    [
      expect.stringContaining('writes from 2026-12-20 09:32:01 to 09:32:34 UTC that exist nowhere else'),
      false,
    ],
    [expect.stringContaining('reason unknown; may have writes that exist nowhere else'), false],
  ])
})

it('reads the origins that muster 0.11.0 has stored', () => {
  const directory = testDirectory()
  cpSync(join(import.meta.dirname, '../../fixtures/volume-failovers'), directory, { recursive: true })
  expect(new QuarantinedCopies(directory).originOf('/data/till.aside-20261220T094000.000Z')).toEqual({
    reason: 'failover',
    lostWrites,
  })
})
