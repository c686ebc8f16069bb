/** Covers a machine that is updated to this muster, or falls back to an earlier release, during its rollout step. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { ObservedOsState } from '../../../../src/core/plan/os.ts'
import { SlotController } from '../../../../src/host/os/slot-controller.ts'
import type { EngineTraits, SlotStatus } from '../../../../src/host/os/slot-engine.ts'
import { useEmptyDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { NO_CHECKS, TwoSlotMachine } from '../two-slots.ts'

const FIXTURES = join(import.meta.dirname, '../../../fixtures/rollout-steps')

interface Recorded {
  readonly state: string
  readonly declares: EngineTraits
  readonly status: SlotStatus
  /** The files as that release wrote them. */
  readonly files: Readonly<Record<string, object>>
  /** The facts that the release reported to the core after a restart. */
  readonly told: Partial<ObservedOsState>
}

const recorded = readdirSync(FIXTURES)
  .filter((name) => name.endsWith('.json'))
  .map((name) => {
    const { turns } = JSON.parse(readFileSync(join(FIXTURES, name), 'utf8')) as { turns: Recorded[] }
    return { release: name.replace('.json', ''), turns }
  })

/** Wording for test titles, for the recorded states whose names do not fit into a sentence. */
const WHEN: Readonly<Record<string, string>> = {
  'the image is staged': 'the new image was staged',
  'drained, new image boots next': 'the node was drained for the upgrade',
  'the image is on trial': 'the trial boot of the new image began',
  'the image is rejected, but still runs': 'the new image was rejected during its trial boot',
  'fell back from a rejected image': 'a fallback from a rejected image',
  'unplanned trial boot after a power cut': 'a power cut started the trial boot ahead of schedule',
  'fell back from a crashed image': 'a fallback from an image that crashed',
  'power cut during the trial boot': 'a power cut during the trial boot',
  'the step ended before the reboot': 'the machine’s upgrade was ended before the reboot',
  'the image is confirmed': 'the new image was confirmed',
  'drained, previous image boots next': 'the node was drained for a rollback',
  'rolled back to the previous image': 'a rollback to the previous image',
  'drained for a rollback that reboots':
    'the node was drained for a rollback whose reboot the update tool performs',
}

const directory = useEmptyDirectory()

/** Starts the current slot controller on the recorded files, and returns its first report. */
async function firstReport({ declares, status }: Recorded): Promise<ObservedOsState | null> {
  let facts: ObservedOsState | null = null
  const engine = Object.assign(new TwoSlotMachine(), { traits: declares, status: async () => status })
  const slots = new SlotController({
    ...{ ...NO_CHECKS, engine, name: 'kairos', directory },
    drainer: { drain: async () => true, uncordon: async () => undefined },
    prepare: () => Promise.reject(new Error('fetched')),
    reboot: () => Promise.reject(new Error('it was to go down')),
    health: { failure: () => null, stop: async () => undefined },
    onObserved: (reported) => {
      facts = reported
    },
    log: () => undefined,
  })
  await eventually(() => expect(facts).not.toBeNull())
  await slots.stop()
  return facts
}

/** Returns the dotted path of every key in a nested object. */
const keysOf = (value: unknown, path = ''): string[] =>
  typeof value !== 'object' || value === null
    ? []
    : Object.entries(value).flatMap(([key, inner]) => [`${path}.${key}`, ...keysOf(inner, `${path}.${key}`)])

describe.each(recorded)('an OS upgrade progress file from the older muster commit $release', ({ turns }) => {
  const known = new Set(turns.flatMap(({ files }) => keysOf(files)))

  it.each(turns.map((step) => [WHEN[step.state] ?? step.state, step] as const))(
    'is read correctly and stays backward compatible if the file was saved after %s',
    async (_, step) => {
      for (const [name, content] of Object.entries(step.files))
        writeFileSync(join(directory, name), JSON.stringify(content))
      expect(await firstReport(step)).toMatchObject(step.told)
      // The rewritten file must give the same result, and contain no key that the release does not know.
      expect(await firstReport(step)).toMatchObject(step.told)
      const rollout = JSON.parse(readFileSync(join(directory, 'rollout.json'), 'utf8'))
      expect(keysOf(rollout, '.rollout.json').filter((key) => !known.has(key))).toEqual([])
    },
  )
})
