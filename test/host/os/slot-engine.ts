/**
 * Contract tests for every slot engine (src/host/os/slot-engine.ts). The machine is a fake based on the system's
 * documentation, a set of files with a simulated boot loader, or the real system.
 */
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { beforeEach, describe, expect, it } from 'vitest'
import { BootedImage } from '../../../src/host/os/rollout-step/booted-image.ts'
import {
  type Fallback,
  type SlotEngine,
  type SlotStatus,
  type StageTarget,
  slotStatusSchema,
} from '../../../src/host/os/slot-engine.ts'
import { testDirectory } from '../../directories.ts'
import { notApplicable } from '../../left-out.ts'

export type Version = 'v2' | 'v3' | 'dies'

export interface TestMachine {
  /** Creates the engine as the daemon would in the current boot. */
  engine(): Promise<SlotEngine>
  target(version: Version): StageTarget
  /** Reboots and returns the running version, which is initially v1. */
  boot(): Promise<string>
  remove?(): Promise<void>
  /** Whether the machine is shutting down, so that its OS update tool no longer responds. */
  readonly isUnresponsive?: boolean
  /** The path of the state file in which muster records the slots. */
  readonly record?: string
  /** Makes the repository or registry unreachable, and returns a target that the update tool would download from it. */
  disconnect?(): Promise<StageTarget>
  /** Describes the owner's settings and any other state outside the slots that the update tool may change. */
  settings?(): Promise<string>
}

/** Stages a target as the daemon does, which fails unless the target is then staged or provably running. */
export async function stageOn(machine: TestMachine, target: StageTarget): Promise<'staged' | 'running'> {
  return await new BootedImage(await machine.engine(), testDirectory()).stage(target)
}

export interface EngineUnderTest {
  readonly name: string
  machine(): Promise<TestMachine>
  /** The reason reported for an image that fails to boot, or null if the system has no automatic fallback. */
  readonly bootFailureReason: Fallback['reason'] | null
}

export function slotContract({ name, machine: make, bootFailureReason }: EngineUnderTest): void {
  describe(`the OS upgrade backend for ${name}`, () => {
    let machine: TestMachine
    beforeEach(async () => {
      machine = await make()
      return () => machine.remove?.()
    })

    async function status(): Promise<SlotStatus> {
      return slotStatusSchema.parse(await (await machine.engine()).status())
    }

    async function upgrade(version: Version, attempt: number): Promise<string> {
      const { digest } = machine.target(version)
      expect(await stageOn(machine, machine.target(version))).toBe('staged')
      await (await machine.engine()).arm({ attempt, digest })
      return machine.boot()
    }

    /** Runs the operation twice to check idempotence, unless the machine is already shutting down. */
    async function twice(operation: () => Promise<void>): Promise<void> {
      await operation()
      if (machine.isUnresponsive !== true) await operation()
    }

    it('reports no staged image, trial boot or fallback on a machine that has never been upgraded', async () => {
      expect(await status()).toMatchObject({ staged: null, trial: null, fallback: null })
      expect((await status()).booted.slot).not.toBeNull()
    })

    it('makes a new image permanent after the image is staged, booted on trial and confirmed', async () => {
      const target = machine.target('v2')
      const engine = await machine.engine()
      const before = (await status()).next.slot
      await engine.stage(target)
      const staged = await status()
      expect(staged).toMatchObject({ staged: { digest: target.digest }, trial: null, fallback: null })
      expect(staged.booted.digest).not.toBe(target.digest)
      if (!engine.traits.stageArms) expect(staged.next.slot).toBe(before)
      await engine.arm({ attempt: 7, digest: target.digest })
      if (machine.isUnresponsive !== true) {
        const { trial } = await status()
        expect(trial).toMatchObject({ attempt: 7, digest: target.digest, isBooted: false })
      }
      expect(await machine.boot()).toBe('v2')
      expect(await status()).toMatchObject({
        booted: { digest: target.digest },
        trial: { attempt: 7, isBooted: true },
        fallback: null,
      })
      await (await machine.engine()).confirm(7)
      expect(await status()).toMatchObject({
        trial: null,
        fallback: null,
        booted: { digest: target.digest },
      })
      for (let i = 0; i < 3; i++) expect(await machine.boot()).toBe('v2')
    })

    it('performs two upgrades in a row without reporting a fallback', async () => {
      for (const [attempt, version] of (['v2', 'v3'] as const).entries()) {
        expect(await upgrade(version, attempt)).toBe(version)
        await (await machine.engine()).confirm(attempt)
      }
      expect(await status()).toMatchObject({
        booted: { digest: machine.target('v3').digest },
        fallback: null,
      })
    })

    it('can upgrade to the image in the passive slot without being given an image file', async (test) => {
      const { traits: declares } = await machine.engine()
      for (const [attempt, version] of (['v2', 'v3'] as const).entries()) {
        expect(await upgrade(version, attempt)).toBe(version)
        await (await machine.engine()).confirm(attempt)
      }
      const former = (await status()).slots.find(({ digest }) => digest === machine.target('v2').digest)
      const { digest } = machine.target('v2')
      if (declares.stageArms || former === undefined)
        notApplicable(test, 'an engine that can stage from another slot')
      const passiveTarget = { digest, version: null, path: null, size: null, ref: null }
      await expect(
        (await machine.engine()).stage({ ...passiveTarget, digest: 'f'.repeat(64) }),
      ).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_NOT_STAGED',
      })
      await (await machine.engine()).stage(passiveTarget)
      expect((await status()).booted.digest).toBe(machine.target('v3').digest)
      await (await machine.engine()).arm({ attempt: 7, digest })
      expect(await machine.boot()).toBe('v2')
      expect(await status()).toMatchObject({
        booted: { digest },
        trial: { attempt: 7, isBooted: true },
        fallback: null,
      })
      await (await machine.engine()).confirm(7)
      for (let i = 0; i < 2; i++) expect(await machine.boot()).toBe('v2')
    })

    it('can roll back to the previous image even after a successful trial boot', async () => {
      expect((await status()).reversible).toBeNull()
      expect(await upgrade('v2', 5)).toBe('v2')
      expect((await status()).reversible).toBeNull()
      await (await machine.engine()).confirm(5)
      expect((await status()).reversible).toBe(5)
      await (await machine.engine()).rollback(5, 'all machines went back')
      // The upgrade counts as reversible until the machine reboots.
      const { traits: declares } = await machine.engine()
      if (!declares.rollbackReboots) expect((await status()).reversible).toBe(5)
      for (let i = 0; i < 2; i++) expect(await machine.boot()).toBe('v1')
      const after = await status()
      expect(after.reversible).toBeNull()
      expect(after.booted.slot).not.toBeNull()
      expect(after.booted.digest).not.toBe(machine.target('v2').digest)
      expect(await upgrade('v2', 6)).toBe('v2')
    })

    it('reports that a finished upgrade can no longer be rolled back once another image is staged', async () => {
      await upgrade('v2', 5)
      await (await machine.engine()).confirm(5)
      await (await machine.engine()).stage(machine.target('v3'))
      expect((await status()).reversible).toBeNull()
    })

    it('correctly declares whether staging a new image is enough to make the machine boot that image', async () => {
      const engine = await machine.engine()
      await engine.stage(machine.target('v2'))
      expect(await machine.boot()).toBe(engine.traits.stageArms ? 'v2' : 'v1')
      expect((await status()).fallback).toBeNull()
    })

    if (bootFailureReason !== null) {
      it('reports a fallback if a new image fails to boot, and can then upgrade to another image', async () => {
        expect(await upgrade('dies', 1)).toBe('v1')
        const { digest } = machine.target('dies')
        const after = await status()
        expect(after.fallback).toMatchObject({ from: digest, attempt: 1, reason: bootFailureReason })
        expect(after.trial).toBeNull()
        await expect((await machine.engine()).confirm(1)).rejects.toMatchObject({
          code: 'MUSTER_E_SLOT_NOT_BOOTED',
        })
        expect(await upgrade('v2', 2)).toBe('v2')
        expect((await status()).fallback).toBeNull()
      })

      it('returns the machine to the original image if one upgrade is rolled back and the next upgrade fails to boot', async () => {
        expect(await upgrade('v2', 1)).toBe('v2')
        await (await machine.engine()).rollback(1, 'the till does not answer')
        expect(await machine.boot()).toBe('v1')
        expect(await upgrade('dies', 2)).toBe('v1')
      })
    }

    it('keeps the machine on the previous image across reboots after a rollback, and reports the rollback’s reason', async () => {
      await upgrade('v2', 1)
      await (await machine.engine()).rollback(1, 'the till does not answer')
      for (let i = 0; i < 3; i++) expect(await machine.boot()).toBe('v1')
      const { fallback } = await status()
      expect(fallback).toMatchObject({ reason: 'unhealthy', evidence: 'the till does not answer' })
      expect(await upgrade('v3', 2)).toBe('v3')
    })

    it('keeps the machine on the current image if a scheduled trial boot is cancelled before the reboot', async (test) => {
      const engine = await machine.engine()
      if (engine.traits.rollbackReboots) notApplicable(test, 'an engine that rolls back without a reboot')
      // Upgrade first, so that an older version exists too.
      await upgrade('v2', 1)
      await (await machine.engine()).confirm(1)
      const settings = await machine.settings?.()
      for (const attempt of [2, 3]) {
        await (await machine.engine()).stage(machine.target('v3'))
        await (await machine.engine()).arm({ attempt, digest: machine.target('v3').digest })
        await (await machine.engine()).rollback(attempt, 'it may not go down')
        expect(await status()).toMatchObject({ trial: null, fallback: { attempt } })
        expect(await machine.settings?.()).toBe(settings)
      }
      expect(await machine.boot()).toBe('v2')
      expect(await upgrade('v3', 4)).toBe('v3')
    })

    it('can discard a staged image that is already set to boot next, so that the machine stays on the current image', async (test) => {
      const engine = await machine.engine()
      if (!engine.traits.stageArms || engine.traits.rollbackReboots)
        notApplicable(test, 'an engine that arms when it stages, and rolls back without a reboot')
      await upgrade('v2', 1)
      await (await machine.engine()).confirm(1)
      const settings = await machine.settings?.()
      await (await machine.engine()).stage(machine.target('v3'))
      await (await machine.engine()).unstage?.()
      expect(await machine.settings?.()).toBe(settings)
      expect(await status()).toMatchObject({ staged: null, trial: null })
      expect(await machine.boot()).toBe('v2')
      expect(await upgrade('v3', 2)).toBe('v3')
    })

    it('fails without changing the next boot or the owner’s settings if the repository is unreachable', async (test) => {
      if (machine.disconnect === undefined) notApplicable(test, 'a machine with a repository')
      const target = await machine.disconnect()
      const before = await status()
      const settings = await machine.settings?.()

      await expect(stageOn(machine, target)).rejects.toMatchObject({ name: 'SlotError' })

      expect(await status()).toEqual(before)
      expect(await machine.settings?.()).toBe(settings)
      expect(await machine.boot()).toBe('v1')
    })

    it('completes an upgrade whose trial boot was scheduled twice before the reboot', async (test) => {
      const target = machine.target('v2')
      const engine = await machine.engine()
      for (const attempt of [1, 2]) {
        if (attempt === 1 || engine.traits.stageArms) await engine.stage(target)
        await engine.arm({ attempt, digest: target.digest })
        if (machine.isUnresponsive === true) notApplicable(test, 'an engine that arms without a reboot')
        expect((await status()).trial).toMatchObject({ attempt, isBooted: false })
      }
      expect(await machine.boot()).toBe('v2')
      await (await machine.engine()).confirm(2)
      for (let i = 0; i < 3; i++) expect(await machine.boot()).toBe('v2')
    })

    it('completes an upgrade and a rollback even if every operation is requested twice', async () => {
      const target = machine.target('v2')
      for (let i = 0; i < 2; i++) await (await machine.engine()).stage(target)
      await twice(async () => (await machine.engine()).arm({ attempt: 1, digest: target.digest }))
      expect(await machine.boot()).toBe('v2')
      for (let i = 0; i < 2; i++) await (await machine.engine()).confirm(1)
      await twice(async () => (await machine.engine()).rollback(1, 'the cluster goes back'))
      expect(await machine.boot()).toBe('v1')
    })

    it('returns the machine to the previous image if a rollback is repeated because the first rollback was not recorded', async (test) => {
      const engine = await machine.engine()
      if (machine.record === undefined || engine.traits.rollbackReboots)
        notApplicable(test, 'an engine that has a state file, and rolls back without a reboot')
      await upgrade('v2', 1)
      const before = readFileSync(machine.record)
      await (await machine.engine()).rollback(1, 'sick')
      writeFileSync(machine.record, before)
      await (await machine.engine()).rollback(1, 'sick')
      expect(await machine.boot()).toBe('v1')
      expect((await status()).fallback).toMatchObject({ attempt: 1, reason: 'unhealthy' })
    })

    it('completes and reports a rollback even if the backend’s state file cannot be written', async (test) => {
      if (machine.record === undefined) notApplicable(test, 'an engine that has a state file')
      await upgrade('v2', 1)
      // A directory at the temporary file's path makes writes fail, as a full disk would.
      const full = `${machine.record}.new`
      mkdirSync(full)
      const engine = await machine.engine()
      await twice(() => engine.rollback(1, 'it fills the disk'))
      if (machine.isUnresponsive !== true) expect((await engine.status()).trial).toBeNull()
      expect(await machine.boot()).toBe('v1')
      expect((await status()).fallback).toMatchObject({ attempt: 1 })
      rmdirSync(full)
      expect(await upgrade('v3', 2)).toBe('v3')
    })

    it('rejects operations that are out of order, such as a rollback before any upgrade or staging during a trial boot', async () => {
      const { digest } = machine.target('v2')
      const arm = (await machine.engine()).arm({ attempt: 1, digest })
      await expect(arm).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_NOT_STAGED' })
      await expect((await machine.engine()).confirm(1)).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_NOT_BOOTED',
      })
      await expect((await machine.engine()).rollback(1, 'x')).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_NOT_BOOTED',
      })
      await upgrade('v2', 1)
      const stage = (await machine.engine()).stage(machine.target('v3'))
      await expect(stage).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_TRIAL' })
    })
  })
}
