/** A slot controller on a fake machine with two slots. The exported variables belong to the running test. */
import { afterEach, beforeEach, expect } from 'vitest'
import type { ObservedOsState, OsRelease, OsSpec } from '../../../src/core/plan/os.ts'
import { SlotController, type SlotControllerOptions } from '../../../src/host/os/slot-controller.ts'
import { testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { NEW, NO_CHECKS, TwoSlotMachine } from './two-slots.ts'

const target = (digest = NEW): OsRelease => ({
  version: 'v2',
  images: [{ digest, arch: null, size: 3, source: null, signature: null }],
})
export const order = (step: OsSpec['step'], digest = NEW): OsSpec => ({
  number: 1,
  target: target(digest),
  window: null,
  step,
})

export let directory: string
export let machine: TwoSlotMachine
let facts: ObservedOsState | null
export let running: SlotController | null

export const start = (changes: Partial<SlotControllerOptions> = {}): SlotController => {
  running = new SlotController({
    ...{ ...NO_CHECKS, engine: machine, name: 'test' },
    directory,
    drainer: {
      drain: async () => {
        machine.calls.push('empty')
        return true
      },
      uncordon: async () => {
        machine.calls.push('restore')
      },
    },
    prepare: async () => ({ path: '/image', digest: NEW, size: 3, version: 'v2', ref: null }),
    reboot: async () => {
      machine.calls.push('reboot')
    },
    health: { failure: () => null, stop: async () => undefined },
    log: () => undefined,
    pollMs: 5,
    uptimeMs: () => 7_000,
    ...changes,
    onObserved: (next) => {
      facts = next
      changes.onObserved?.(next)
    },
  })
  return running
}

export const restart = async (changes: Partial<SlotControllerOptions> = {}): Promise<SlotController> => {
  await running?.stop()
  return start(changes)
}

export const expectFacts = (wanted: Partial<ObservedOsState>) =>
  eventually(() => expect(facts).toMatchObject(wanted))

export function useSlotMachine(): void {
  beforeEach(() => {
    directory = testDirectory()
    machine = new TwoSlotMachine()
    facts = null
  })
  afterEach(() => running?.stop())
}
