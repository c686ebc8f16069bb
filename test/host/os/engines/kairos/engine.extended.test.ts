// @module-tag e2fsprogs
import { appendFileSync, existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { putFile } from '../../../../directories.ts'
import { type Grub, imageBuilder, KairosTestMachine } from './machines.ts'
import { cutInEveryStep, upgrade } from './upgrades.ts'

const buildImage = imageBuilder()
let factory: PreparedImage
let v1: PreparedImage
let v2: PreparedImage
let panics: PreparedImage
let unreadable: PreparedImage
beforeAll(async () => {
  factory = await buildImage('factory')
  v1 = await buildImage('v1')
  v2 = await buildImage('v2')
  panics = await buildImage('v2-panics', 'panics')
  unreadable = await buildImage('v2-unreadable', 'unreadable')
})

async function machineOn(grub: Grub, active: PreparedImage = v1): Promise<KairosTestMachine> {
  const machine = await KairosTestMachine.installed(grub, active, factory)
  onTestFinished(() => machine.remove())
  return machine
}

describe.each<Grub>(['muster', 'kairos'])('a Kairos OS upgrade that uses %s’s grub.cfg', (grub) => {
  it('reports a trial boot of the new image until that image is marked as good', async () => {
    const machine = await machineOn(grub)
    await machine.engine().stage(v2)
    const staged = await machine.engine().status()
    expect(staged).toMatchObject({ staged: { digest: v2.digest }, trial: null, next: { slot: 'active' } })
    await machine.engine().arm({ attempt: 7, digest: v2.digest })
    expect((await machine.engine().status()).trial).toMatchObject({ attempt: 7, isBooted: false })
    expect(await machine.boot()).toEqual({ slot: 'active', version: 'v2' })
    const trial = await machine.engine().status()
    expect(trial).toMatchObject({
      booted: { slot: 'active', digest: v2.digest, version: 'v2' },
      trial: { attempt: 7, isBooted: true },
      fallback: null,
    })
    await machine.engine().confirm(7)
    expect((await machine.engine().status()).trial).toBeNull()
    for (let i = 0; i < 4; i++) expect(await machine.boot()).toEqual({ slot: 'active', version: 'v2' })
  })

  it('falls back to the previous image in the passive slot if the new image panics', async () => {
    const machine = await machineOn(grub)
    expect(await upgrade(machine, panics)).toEqual({ slot: 'passive', version: 'v1' })
    const status = await machine.engine().status()
    expect(status).toMatchObject({ booted: { slot: 'passive' }, trial: null })
    expect(status.fallback).toMatchObject({ from: panics.digest, attempt: 1, reason: 'died' })
    expect(status.slots[0]).toMatchObject({ slot: 'active', state: 'bad' })
    for (let i = 0; i < 3; i++) expect((await machine.boot()).version).toBe('v1')
  })

  it('falls back to the previous image if the new image is not confirmed as healthy within the allowed number of boots', async () => {
    const machine = await machineOn(grub)
    await upgrade(machine, v2)
    let { version } = machine.running
    for (let i = 0; i < 3 && version === 'v2'; i++) version = (await machine.boot()).version
    expect(machine.running).toEqual({ slot: 'passive', version: 'v1' })
    expect((await machine.engine().status()).fallback).toMatchObject({ reason: 'died' })
  })

  it('falls back to the previous image if GRUB cannot load the new image', async () => {
    const machine = await machineOn(grub)
    expect(await upgrade(machine, unreadable)).toEqual({ slot: 'passive', version: 'v1' })
    const { fallback } = await machine.engine().status()
    expect(fallback?.reason).toBe(grub === 'muster' ? 'unreadable' : 'unknown')
  })

  it('stays on the previous image across reboots after a rollback, and allows another upgrade', async () => {
    const machine = await machineOn(grub)
    await upgrade(machine, v2)
    await machine.engine().rollback(1, 'the shop’s own check failed')
    for (let i = 0; i < 3; i++) expect((await machine.boot()).version).toBe('v1')
    const { fallback } = await machine.engine().status()
    expect(fallback).toMatchObject({ reason: 'unhealthy', evidence: 'the shop’s own check failed' })
    expect(await upgrade(machine, v2, 2)).toEqual({ slot: 'active', version: 'v2' })
  })

  it('boots the new image in each of three consecutive upgrades, and keeps the last two images in the slots', async () => {
    const machine = await machineOn(grub)
    for (const [i, image] of [v2, v1, v2].entries()) {
      expect((await upgrade(machine, image, i)).version).toBe(image.version)
      await machine.engine().confirm(i)
    }
    const { slots } = await machine.engine().status()
    expect(slots.map(({ version }) => version)).toEqual(['v2', 'v1', null])
  })

  it('overwrites only the active slot if the machine booted the passive slot', async () => {
    const machine = await machineOn(grub)
    await upgrade(machine, panics)
    expect(machine.running.slot).toBe('passive')
    expect(await upgrade(machine, v2, 2)).toEqual({ slot: 'active', version: 'v2' })
    expect((await machine.engine().status()).slots[1]).toMatchObject({ slot: 'passive' })
    await machine.engine().rollback(2, 'wanted')
    expect((await machine.boot()).version).toBe('v1')
  })

  it('does not copy the active slot over the passive slot if the machine booted the recovery system', async () => {
    const machine = await machineOn(grub)
    writeFileSync(machine.layout.active, 'broken')
    writeFileSync(machine.layout.passive, 'broken too')
    expect(await machine.boot()).toEqual({ slot: 'recovery', version: 'recovery' })
    const { slots } = await machine.engine().status()
    expect(slots.map(({ state }) => state)).toEqual(['bad', 'bad', 'unknown'])
    expect(await upgrade(machine, v2)).toEqual({ slot: 'active', version: 'v2' })
    expect(machine.steps.filter((step) => step === 'move')).toHaveLength(1)
  })
})

it('a Kairos machine still boots a working image after a power cut during an OS upgrade, no matter which step was interrupted', () =>
  cutInEveryStep(() => machineOn('muster'), { image: v2, good: v2, isTorn: true }))

describe('the recovery image of a Kairos machine', () => {
  const renewed = async (machine: KairosTestMachine): Promise<boolean> => machine.engine().renewRecovery()

  it('is replaced by the running OS image only after that image has passed its trial boot', async () => {
    const machine = await machineOn('muster')
    expect(await renewed(machine)).toBe(false)
    await machine.engine().stage(v2)
    expect(await renewed(machine)).toBe(false)
    await machine.engine().arm({ attempt: 1, digest: v2.digest })
    expect(await renewed(machine)).toBe(false)
    await machine.boot()
    expect(await renewed(machine)).toBe(false)
    expect(await machine.loads('recovery')).toEqual({ name: 'recovery', behaviour: 'healthy' })
    await machine.engine().confirm(1)
    expect(await renewed(machine)).toBe(true)
    expect(await machine.loads('recovery')).toEqual({ name: 'v2', behaviour: 'healthy' })
    const { slots } = await machine.engine().status()
    expect(slots[2]).toEqual({ slot: 'recovery', digest: v2.digest, version: 'v2', state: 'good' })
    expect(await renewed(machine)).toBe(false)
    // Break both slots, so that recovery must boot.
    writeFileSync(machine.layout.active, 'broken')
    writeFileSync(machine.layout.passive, 'broken too')
    expect(await machine.boot()).toEqual({ slot: 'recovery', version: 'v2' })
    expect(await renewed(machine)).toBe(false)
  })

  it('is not replaced if an OS upgrade fails', async () => {
    const machine = await machineOn('muster')
    await upgrade(machine, panics)
    expect(await renewed(machine)).toBe(false)
    await upgrade(machine, v2, 2)
    await machine.engine().rollback(2, 'wanted')
    expect(await renewed(machine)).toBe(false)
    await machine.boot()
    expect(await renewed(machine)).toBe(false)
    expect(await machine.loads('recovery')).toEqual({ name: 'recovery', behaviour: 'healthy' })
  })
})

describe('the Kairos upgrade backend', () => {
  it('rejects an OS image with the wrong digest', async () => {
    const machine = await machineOn('muster')
    const damaged = join(machine.root, 'damaged.img')
    writeFileSync(damaged, 'something else')
    await expect(machine.engine().stage({ ...v2, path: damaged })).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_DIGEST',
    })
    expect(await machine.engine().status()).toMatchObject({ staged: null, trial: null })
    expect((await machine.boot()).version).toBe('v1')
  })

  it('rejects an OS image that does not fit on the disk', async () => {
    const machine = await machineOn('kairos')
    // Staging is retried, and the user's hooks must not run on every attempt.
    const none = async (): Promise<void> => Promise.reject(new Error('a stage runs'))
    const engine = machine.engine({ stages: { runBefore: none, runInside: none, runAfter: none } })
    await expect(engine.stage({ ...v2, size: 2 ** 50 })).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_SPACE',
    })
    expect((await machine.engine().status()).staged).toBeNull()
  })

  it('refuses to schedule a trial boot of an image that is not staged or has changed since staging', async () => {
    const machine = await machineOn('muster')
    const arm = () => machine.engine().arm({ attempt: 1, digest: v2.digest })
    await expect(arm()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_NOT_STAGED' })
    await machine.engine().stage(v2)
    appendFileSync(machine.layout.transition, 'x')
    await expect(arm()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_NOT_STAGED' })
  })

  it('refuses to stage another image during a trial boot', async () => {
    const machine = await machineOn('muster')
    await upgrade(machine, v2)
    await expect(machine.engine().stage(v1)).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_TRIAL' })
  })

  it('refuses to mark an OS image as good if the machine did not boot that image', async () => {
    const machine = await machineOn('muster')
    await upgrade(machine, panics)
    await expect(machine.engine().confirm(1)).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_NOT_BOOTED' })
  })

  it('fails every operation with MUSTER_E_SLOT_LAYOUT if the backend’s state file is corrupt', async () => {
    const machine = await machineOn('muster')
    await machine.engine().stage(v2)
    writeFileSync(machine.layout.record, '{"version":1')
    const before = readdirSync(join(machine.layout.state, 'cOS'))
    const engine = machine.engine()
    const operations = [
      () => engine.status(),
      () => engine.stage(v1),
      () => engine.begin(),
      () => engine.confirm(1),
      () => engine.rollback(1, 'unwanted'),
    ]
    for (const operation of operations)
      await expect(operation()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_LAYOUT' })
    expect(readdirSync(join(machine.layout.state, 'cOS'))).toEqual(before)
  })
})

it('a Kairos OS upgrade followed by a rollback ends on the original image even if every step is run twice', async () => {
  const machine = await machineOn('muster')
  for (let i = 0; i < 2; i++) await machine.engine().stage(v2)
  for (let i = 0; i < 2; i++) await machine.engine().arm({ attempt: 1, digest: v2.digest })
  await machine.boot()
  for (let i = 0; i < 2; i++) await machine.engine().confirm(1)
  for (let i = 0; i < 2; i++) await machine.engine().rollback(1, 'the cluster goes back')
  expect((await machine.boot()).version).toBe('v1')
})

it('the Kairos cloud-config hooks for before, during and after an OS upgrade each run once', async () => {
  const machine = await machineOn('kairos')
  const calls: string[] = []
  const stages = {
    runBefore: async () => void calls.push('before'),
    runInside: async (image: string) => {
      calls.push(image === machine.layout.transition ? 'inside' : image)
      appendFileSync(image, Buffer.alloc(1_024))
    },
    runAfter: async () => void calls.push('after'),
  }
  for (let i = 0; i < 2; i++) await machine.engine({ stages }).stage(v2)
  expect(calls).toEqual(['before', 'inside'])
  for (let i = 0; i < 2; i++) await machine.engine({ stages }).arm({ attempt: 1, digest: v2.digest })
  expect(calls).toEqual(['before', 'inside', 'after'])
  expect(await machine.boot()).toEqual({ slot: 'active', version: 'v2' })
})

it('an image that a power cut left in the active slot, without booting it, is staged from that slot', async () => {
  const machine = await machineOn('muster')
  await machine.engine().stage(v2)
  // The cut comes just after the rename of the new image.
  await machine.isCut(4, false, () => machine.engine().arm({ attempt: 1, digest: v2.digest }))
  expect(machine.steps.at(-1)).toBe('move')
  expect(await machine.boot()).toEqual({ slot: 'passive', version: 'v1' })

  await machine.engine().stage({ ...v2, path: null, size: null })
  await machine.engine().arm({ attempt: 2, digest: v2.digest })

  expect(await machine.boot()).toEqual({ slot: 'active', version: 'v2' })
  expect(await machine.loads('passive')).toMatchObject({ name: 'v1' })
})

it('the error of a failed boot is deleted after the next normal boot', async () => {
  const machine = await machineOn('muster')
  putFile(machine.layout.bootError, 'cannot mount the root file system')

  await machine.engine().cameUp()

  expect(existsSync(machine.layout.bootError)).toBe(false)
})
