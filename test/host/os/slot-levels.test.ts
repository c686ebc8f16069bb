import { join } from 'node:path'
import { expect, it } from 'vitest'
import { FIRST_LEVEL, MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { trackSlotLevels } from '../../../src/host/os/slot-levels.ts'
import { putFile, testDirectory } from '../../directories.ts'

/** Builds a slot status from the digests of the active (running), passive and recovery slots. */
const slots = (...digests: (string | null)[]) => ({
  booted: { slot: 'active', digest: digests[0] ?? null, version: null },
  slots: digests.map((digest, i) => ({
    slot: ['active', 'passive', 'recovery'][i] ?? '',
    digest,
    version: null,
    state: 'good' as const,
  })),
  reversible: null,
})

it('muster assumes that an OS image supports only the oldest format level until the current muster release has run from the image', async () => {
  const directory = testDirectory()
  const boot = (...digests: (string | null)[]) => trackSlotLevels(directory, false)(slots(...digests))
  expect(await boot(null, null)).toEqual({ fallback: FIRST_LEVEL, recovery: null })
  expect(await boot('a', null, null)).toEqual({ fallback: FIRST_LEVEL, recovery: FIRST_LEVEL })
  expect(await boot('b', 'a', null)).toEqual({ fallback: MAX_FORMAT_LEVEL, recovery: FIRST_LEVEL })
  expect(await boot('b', 'a', 'b')).toEqual({ fallback: MAX_FORMAT_LEVEL, recovery: MAX_FORMAT_LEVEL })
})

it('muster assumes that the fallback and recovery images support the current format level if the current release installed the machine', async () => {
  const directory = testDirectory()
  await trackSlotLevels(directory, true)(slots(null, null, null))
  expect(await trackSlotLevels(directory, false)(slots('a', null, null))).toEqual({
    fallback: MAX_FORMAT_LEVEL,
    recovery: MAX_FORMAT_LEVEL,
  })
})

it('muster reports the format levels of the OS slots even if it cannot save them', async () => {
  const notADirectory = putFile(join(testDirectory(), 'os'), '')

  const levels = await trackSlotLevels(notADirectory, false)(slots('a', null, 'a'))

  expect(levels).toEqual({ fallback: FIRST_LEVEL, recovery: MAX_FORMAT_LEVEL })
})
