// @module-tag e2fsprogs
/** Tests repeated rollout steps on file-based Kairos slots. */
import { writeFileSync } from 'node:fs'
import { afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import type { ObservedOsState, OsSpec } from '../../../../src/core/plan/os.ts'
import { SlotController } from '../../../../src/host/os/slot-controller.ts'
import type { PreparedImage } from '../../../../src/host/os/slot-engine.ts'
import { imageBuilder, KairosTestMachine } from '../engines/kairos/machines.ts'
import { NO_CHECKS } from '../two-slots.ts'

const buildImage = imageBuilder()
let v1: PreparedImage
let v2: PreparedImage
beforeAll(async () => {
  v1 = await buildImage('v1')
  v2 = await buildImage('v2')
})

/** The timeout allows for an overloaded CPU. */
const until = (assertion: () => void): Promise<void> => vi.waitFor(assertion, { timeout: 120_000 })

let machine: KairosTestMachine
let facts: ObservedOsState | null
let slots: SlotController
let restore: () => Promise<void>

function start(): void {
  facts = null
  slots = new SlotController({
    ...NO_CHECKS,
    engine: machine.engine(),
    name: 'kairos',
    directory: machine.root,
    drainer: { drain: async () => true, uncordon: () => restore() },
    prepare: async () => v2,
    reboot: async () => undefined,
    health: { failure: () => null, stop: async () => undefined },
    onObserved: (reported) => {
      facts = reported
    },
    log: () => undefined,
    pollMs: 5,
  })
}

async function order(step: OsSpec['step'], wanted: Partial<ObservedOsState>): Promise<void> {
  const images = [{ digest: v2.digest, arch: null, size: v2.size, source: null, signature: null }]
  slots.apply({ number: 1, target: { version: 'v2', images }, window: null, step })
  await until(() => expect(facts).toMatchObject({ problem: null, ...wanted }))
}

async function reboot(): Promise<string> {
  await slots.stop()
  const { version } = await machine.boot()
  start()
  return version
}

beforeEach(async () => {
  machine = await KairosTestMachine.installed('muster', v1, v1)
  restore = async () => undefined
  start()
})
afterEach(async () => {
  await slots?.stop()
  await machine?.remove()
})

it('a machine boots the new OS image again if a rolled-back upgrade is retried', async () => {
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  expect(await reboot()).toBe('v2')
  await order({ kind: 'rollback', attempt: 1, reason: 'no mesh' }, { trial: 1 })
  expect(await reboot()).toBe('v1')
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 2 }, { drained: 2 })
  expect(await reboot()).toBe('v2')
})

it('muster retries a trial boot that was interrupted by a power cut, but gives up after a second interruption', async () => {
  // Use Kairos' grub.cfg, which allows only one boot per trial. muster's grub.cfg allows two.
  await slots.stop()
  await machine.remove()
  machine = await KairosTestMachine.installed('kairos', v1, v1)
  start()
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  expect(await reboot()).toBe('v2')
  await order({ kind: 'wait' }, { trial: 1 })
  expect(await reboot()).toBe('v1')
  await order({ kind: 'wait' }, { trial: null, drained: null, fallback: null })
  // The retry must survive a daemon restart.
  await slots.stop()
  start()
  await order({ kind: 'stage' }, { staged: 1, fallback: null })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1, fallback: null })
  expect(await reboot()).toBe('v2')
  await order({ kind: 'wait' }, { trial: 1 })
  expect(await reboot()).toBe('v1')
  const fallback = expect.objectContaining({ attempt: 1 })
  await order({ kind: 'wait' }, { trial: null, fallback })
  // If a later rollout attempt with the same image is interrupted, its trial boot is not retried.
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 2 }, { drained: 2 })
  expect(await reboot()).toBe('v2')
  await order({ kind: 'wait' }, { trial: 2 })
  expect(await reboot()).toBe('v1')
  await order({ kind: 'wait' }, { fallback: expect.objectContaining({ attempt: 2 }) })
})

it('a machine stays bootable and eventually runs the new OS image if repeated power cuts interrupt the scheduling of its trial boot', async () => {
  await slots.stop()
  await machine.engine().stage(v2)
  let cuts = 0
  for (let step = 0; machine.running.version === 'v1'; step++) {
    if ((await machine.engine().status()).staged === null) await machine.engine().stage(v2)
    const arm = () => machine.engine().arm({ attempt: step, digest: v2.digest })
    const isCut = await machine.isCut(step, false, arm)
    if (isCut) cuts += 1
    expect((await machine.boot()).version).toBeOneOf(isCut ? ['v1', 'v2'] : ['v2'])
  }
  expect(cuts).toBeGreaterThan(1)
  expect(machine.running).toEqual({ slot: 'active', version: 'v2' })
})

it('a machine boots the new OS image on the second upgrade attempt if the first attempt was postponed after the drain', async () => {
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  await order({ kind: 'stage' }, { staged: 1, drained: null })
  await order({ kind: 'drain', attempt: 2 }, { drained: 2 })
  expect(await reboot()).toBe('v2')
})

it.each([
  ['do nothing', 'rest'],
  ['only stage the new image', 'stage'],
] as const)(
  'a drained machine still boots its old OS image if the rollout postpones the upgrade and tells the machine to %s',
  async (_, kind) => {
    await order({ kind: 'stage' }, { staged: 1 })
    await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
    await order({ kind }, { drained: null, fallback: null })
    expect(await reboot()).toBe('v1')
    await order({ kind: 'stage' }, { staged: 1, fallback: null })
    await order({ kind: 'drain', attempt: 2 }, { drained: 2 })
    expect(await reboot()).toBe('v2')
  },
)

it('a machine keeps booting its current OS image if an OS rollout is cancelled before the machine reboots', async () => {
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  slots.apply({ number: 2, target: null, window: null, step: { kind: 'rest' } })
  await until(() => expect(facts).toMatchObject({ drained: null, fallback: null, problem: null }))
  expect(await reboot()).toBe('v1')
})

it('a machine boots its old image after its OS upgrade is cancelled, even if uncordoning the Node fails because the API server is down', async () => {
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  restore = () => Promise.reject(new Error('the API server is away'))
  slots.apply({ number: 2, target: null, window: null, step: { kind: 'rest' } })
  await until(() => expect(facts).toMatchObject({ problem: 'the API server is away' }))
  expect(await reboot()).toBe('v1')
})

it('cancelling an OS upgrade uncordons the Node even if muster fails to make the old image boot next', async () => {
  await order({ kind: 'stage' }, { staged: 1 })
  await order({ kind: 'drain', attempt: 1 }, { drained: 1 })
  writeFileSync(machine.layout.passive, 'broken')
  slots.apply({ number: 2, target: null, window: null, step: { kind: 'rest' } })
  const problem = expect.stringMatching(/passive slot is empty/)
  await until(() => expect(facts).toMatchObject({ drained: null, problem }))
})
