/**
 * Implements a slot engine on top of an operating system's own update tool. <state>/slots.json records which slot holds
 * which image, which trial boot was scheduled, and its outcome. The record is written before the tool runs, so that the
 * intended change is known after a power cut.
 */
import { readFile } from 'node:fs/promises'
import * as z from 'zod'
import { versionWithOrigin } from '../../../core/plan/os.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import { nullIfMissing } from '../../base/files/read.ts'
import {
  type Fallback,
  notInAnySlot,
  type SlotEngine,
  SlotError,
  type SlotStatus,
  type StagedRoot,
  type StageTarget,
  type TrialBoot,
} from '../slot-engine.ts'
import { parseSlotRecord } from './parse-slot-record.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool, ToolSlot } from './tool.ts'
import { refuseOnTrial, upgradeToConfirm, upgradeToRollBack } from './trial-checks.ts'

const nameSchema = z.string().max(256)
const attemptSchema = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER)
const recordSchema = z.strictObject({
  version: z.literal(1),
  /**
   * The OS images that muster installed, newest last. `digest` is muster's ID for an image, and `own` is the ID that
   * the system's update tool (such as bootc or RAUC) reports for it.
   */
  known: z
    .array(
      z.strictObject({
        slot: nameSchema,
        own: nameSchema.nullable(),
        digest: nameSchema,
        version: nameSchema.nullable(),
      }),
    )
    .max(32),
  staged: z.strictObject({ slot: nameSchema, own: nameSchema.nullable(), digest: nameSchema }).nullable(),
  /**
   * The trial boot that is scheduled or running. `attempt` is the ID of the upgrade's rollout step, and `from` is
   * the slot that was running when the trial boot was scheduled.
   */
  armed: z
    .strictObject({
      attempt: attemptSchema,
      digest: nameSchema,
      slot: nameSchema,
      own: nameSchema.nullable(),
      from: nameSchema.nullable(),
      bootId: nameSchema,
      /**
       * Whether the update tool has selected the new slot for the next boot. If it has, and another slot boots, muster
       * concludes that the new image failed.
       */
      isSet: z.boolean(),
    })
    .nullable(),
  /** The outcome of the last upgrade that has ended. */
  ended: z
    .strictObject({
      attempt: attemptSchema,
      digest: nameSchema,
      slot: nameSchema,
      from: nameSchema.nullable(),
      how: z.enum(['confirmed', 'rolled-back']),
      reason: z.string().max(1_024).nullable(),
    })
    .nullable(),
  /**
   * A pending rollback that the update tool may not have performed yet, with the boot ID at the time of the request.
   */
  leaving: z
    .strictObject({ bootId: nameSchema, reason: z.string().max(1_024) })
    .nullable()
    .default(null),
})
type ToolRecord = z.infer<typeof recordSchema>
const EMPTY_RECORD: ToolRecord = {
  version: 1,
  known: [],
  staged: null,
  armed: null,
  ended: null,
  leaving: null,
}
const KNOWN_IMAGES_MAX = 32

const NEVER_ARMED_CAUSE: FallbackCause = {
  reason: 'never-armed',
  evidence: 'the power was cut before the next boot was set, or at that moment',
}
const UNKNOWN_CAUSE: FallbackCause = {
  reason: 'unknown',
  evidence: 'the machine did not boot the slot with the new image; the system does not record why',
}

export interface ToolEngineOptions {
  readonly tool: SlotTool
  readonly path: string
  bootId(): Promise<string>
}

interface EngineState extends ObservedToolState {
  readonly record: ToolRecord
  readonly bootId: string
  readonly running: ToolSlot | null
  /** Returns whether the running slot provably holds another image than this one. */
  readonly isOverwritten: (digest: string) => boolean
}

export class ToolEngine implements SlotEngine {
  readonly #tool: SlotTool
  readonly #path: string
  readonly #readBootId: () => Promise<string>
  #unwrittenRecord: ToolRecord | null = null

  constructor({ tool, path, bootId }: ToolEngineOptions) {
    this.#tool = tool
    this.#path = path
    this.#readBootId = bootId
  }

  get traits(): SlotEngine['traits'] {
    return this.#tool.traits
  }

  get reboot(): SlotEngine['reboot'] {
    return this.#tool.reboot?.bind(this.#tool)
  }

  get prefetch(): SlotEngine['prefetch'] {
    return this.#tool.prefetch?.bind(this.#tool)
  }

  async begin(): Promise<void> {
    // The system's update tool does the boot counting. Only clean up after an interrupted staging or a fallback.
    if (this.#tool.undoStage !== undefined && !isPending(await this.#readState())) {
      await this.#tool.undoStage()
    }
  }

  async status(): Promise<SlotStatus> {
    const state = await this.#readState()
    const { record, running, bootId, slots } = state
    const fallback = await this.#diagnoseFallback(state)
    const trial = computeTrial(state)

    const slotStatuses = slots.map((slot) => {
      const knownImage = findKnownImage(record, slot)
      const isTrial = trial !== null && slot.slot === record.armed?.slot
      const isBad = fallback !== null && knownImage?.digest === fallback.from && slot.slot !== running?.slot
      const settledState = isBad && slot.state !== 'empty' ? 'bad' : slot.state
      return {
        slot: slot.slot,
        digest: knownImage?.digest ?? slot.digest,
        version: knownImage?.version ?? slot.version,
        state: isTrial ? 'trial' : settledState,
      }
    })

    const booted = slotStatuses.find(({ slot }) => slot === running?.slot)
    return {
      booted: {
        slot: state.booted,
        digest: booted?.digest ?? null,
        version: booted?.version ?? null,
      },
      next: state.next,
      slots: slotStatuses,
      bootId,
      staged:
        record.staged === null || !isStillInSlot(state, record.staged)
          ? null
          : { digest: record.staged.digest },
      trial,
      fallback,
      reversible: findReversibleLockId(state),
    }
  }

  async stage(target: StageTarget): Promise<void> {
    const state = await this.#readState()
    const { record } = state
    refuseOnTrial(computeTrial(state))

    const readyImage = findReadyImage(state)
    if (readyImage?.digest === target.digest && isStillInSlot(state, readyImage)) return

    if (target.path === null && target.ref === null) {
      const existingSlot = state.slots.find(
        (slot) =>
          slot !== state.running && (findKnownImage(record, slot)?.digest ?? slot.digest) === target.digest,
      )
      if (existingSlot === undefined) throw notInAnySlot(target.digest)
      await this.#writeRecord({
        ...record,
        staged: { slot: existingSlot.slot, own: existingSlot.digest, digest: target.digest },
      })
      return
    }

    // Forget the last successful upgrade, so that it can no longer be rolled back. Staging the new image may overwrite
    // the slot to which that rollback would return.
    const ended = record.ended?.how === 'confirmed' ? null : record.ended
    const pendingRecord = { ...record, staged: null, ended }
    await this.#writeRecord(pendingRecord)

    const slot = await this.#tool.stage(target).catch(async (error: unknown) => {
      await this.#tool.undoStage?.()
      throw error
    })
    if (slot === null) return

    const observedAfter = await this.#tool.observe()
    const writtenSlot = observedAfter.slots.find((toolSlot) => toolSlot.slot === slot)
    if (writtenSlot === undefined || slot === observedAfter.booted) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `${this.#tool.name} reports that it wrote the image to slot ${slot}, ${writtenSlot === undefined ? 'but does not list that slot' : 'but that slot holds the running system'}`,
        'check in the status output of the OS update tool which system boots next',
      )
    }

    const staged = { slot, own: writtenSlot.digest, digest: target.digest }
    await this.#writeRecord({
      ...pendingRecord,
      known: await this.#knownImagesWith(record, writtenSlot, target),
      staged,
    })
  }

  async adoptRunning(target: StageTarget): Promise<boolean> {
    const { record, running } = await this.#readState()
    if (running === null) return false
    if (running.digest !== target.digest && (await this.#tool.isRunning?.(target)) !== true) return false

    await this.#writeRecord({ ...record, known: await this.#knownImagesWith(record, running, target) })
    return true
  }

  /** Returns the list of known images, with the target as the content of this slot. */
  async #knownImagesWith(
    record: ToolRecord,
    { slot, digest }: ToolSlot,
    target: StageTarget,
  ): Promise<ToolRecord['known']> {
    const origin = (await this.#tool.origin?.(target)) ?? null
    const version = origin === null ? target.version : versionWithOrigin(target.version ?? '', origin)
    const otherImages = record.known.filter((image) => image.slot !== slot)
    return [...otherImages, { slot, own: digest, digest: target.digest, version }].slice(-KNOWN_IMAGES_MAX)
  }

  async stagedRoot(): Promise<StagedRoot | null> {
    const { staged } = await this.#readRecord()
    const path = staged === null ? null : ((await this.#tool.rootOf?.(staged.slot)) ?? null)
    return path === null ? null : { path, tool: this.#tool.name.split(' ')[0] ?? null }
  }

  async arm({ attempt, digest }: TrialBoot): Promise<void> {
    const state = await this.#readState()
    const { record, bootId, running } = state

    // Do nothing if the new image is already selected for the next boot. The exception is a retry after the image
    // failed to boot (`hasFailedBoot`), which must select the image again.
    const hasFailedBoot = record.armed?.bootId !== bootId && computeTrial(state) === null
    if (record.armed?.attempt === attempt && record.armed.isSet && !hasFailedBoot) return

    const readyImage = findReadyImage(state)
    if (readyImage?.digest !== digest || !isStillInSlot(state, readyImage)) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        `no image with digest ${digest} is staged on this machine`,
        'stage the image again by repeating the upgrade; the OS update tool may have discarded it',
      )
    }

    const { slot, own: toolDigest } = readyImage
    const armed = {
      attempt,
      digest,
      slot,
      own: toolDigest,
      from: running?.slot ?? null,
      bootId,
      isSet: false,
    }
    const pendingRecord = { ...record, armed, ended: null, leaving: null }
    await this.#writeRecord(pendingRecord)

    await (this.#tool.arm?.(armed) ?? this.#checkNextBoot(slot))
    await this.#writeRecord({ ...pendingRecord, armed: { ...armed, isSet: true }, staged: null })
  }

  async #checkNextBoot(slot: string): Promise<void> {
    const { next } = await this.#tool.observe()
    if (next.slot === slot) return
    throw new SlotError(
      'MUSTER_E_SLOT_NOT_STAGED',
      `the next boot in ${this.#tool.name} is set to ${next.slot ?? 'nothing'} instead of the staged deployment ${slot}`,
      'another program changed the default boot entry after staging, perhaps the system’s own updates: disable automatic updates, and stage the image again',
    )
  }

  async confirm(attempt: number): Promise<void> {
    const state = await this.#readState()
    const { record } = state
    const armed = upgradeToConfirm(record, computeTrial(state), attempt)
    if (armed === null) return

    await this.#tool.confirm(armed)
    await this.#writeRecord(withOutcome(record, armed, 'confirmed', null))
  }

  async rollback(attempt: number, reason: string): Promise<void> {
    const { record, bootId, running, next } = await this.#readState()
    // Repeat a rollback if the rejected image is set to boot next again. A tool that reboots to roll back may still
    // report that image while it shuts down, and must not be run twice.
    const isRejectedImageNext = next.slot === record.ended?.slot && !this.traits.rollbackReboots
    const lastUpgrade: ArmedSlot | null =
      upgradeToRollBack(record, attempt) ?? (isRejectedImageNext ? record.ended : null)
    if (lastUpgrade === null) return

    const leaving = { bootId, reason: reason.slice(0, 1_024) }
    // Record the rollback as pending before running the update tool, because some tools reboot immediately.
    await this.#writeOrCache({ ...record, leaving })
    try {
      await this.#tool.rollback(lastUpgrade, reason)
    } catch (error) {
      await this.#writeOrCache(record)
      throw error
    }

    await this.#writeOrCache(withOutcome(record, lastUpgrade, 'rolled-back', leaving.reason))
    if (running?.slot === lastUpgrade.from) await this.#tool.undoStage?.()
  }

  async unstage(): Promise<void> {
    const { record, running, next } = await this.#readState()
    await this.#writeRecord({ ...record, staged: null })

    if (running !== null && next.slot !== null && next.slot !== running.slot) {
      const staged = { attempt: 0, digest: record.staged?.digest ?? '', slot: next.slot, from: running.slot }
      await this.#tool.rollback(staged, 'the rollout step ended before the trial boot was scheduled')
    }
    await this.#tool.undoStage?.()
  }

  async #diagnoseFallback(state: EngineState): Promise<Fallback | null> {
    const { record, bootId } = state
    const { armed, ended } = record
    if (armed === null) {
      if (ended?.how !== 'rolled-back') return null
      const { attempt, digest, reason } = ended
      return {
        from: digest,
        attempt,
        reason: 'unhealthy',
        evidence: reason ?? 'the image was marked as failed',
      }
    }

    if (armed.bootId === bootId || isRunningArmedImage(state, armed)) return null

    // Ask the update tool why the new image failed only if the image was selected for booting, because the tool also
    // marks a partly written slot as bad. With a tool that reboots as soon as it selects an image (`armReboots`),
    // muster may have had no time to record the selection, so assume that it happened.
    const isSet = armed.isSet || this.traits.armReboots
    const reportedCause = isSet ? await this.#tool.fallbackCause(armed) : null
    const defaultCause = armed.isSet ? UNKNOWN_CAUSE : NEVER_ARMED_CAUSE
    const cause = reportedCause ?? defaultCause
    return { from: armed.digest, attempt: armed.attempt, ...cause }
  }

  async #readState(): Promise<EngineState> {
    const state = await this.#tool.observe()
    const running = state.slots.find(({ slot }) => slot === state.booted) ?? null
    const bootId = await this.#readBootId()
    const record = resolveRollback(await this.#readRecord(), running, bootId)

    const isOverwritten = (digest: string): boolean =>
      running !== null && this.#tool.isOverwritten?.(running, digest) === true

    const knownImages = record.known.filter(
      ({ slot, digest }) => slot !== running?.slot || !isOverwritten(digest),
    )
    return { ...state, record: { ...record, known: knownImages }, running, bootId, isOverwritten }
  }

  async #readRecord(): Promise<ToolRecord> {
    return this.#unwrittenRecord ?? (await readRecord(this.#path))
  }

  async #writeRecord(record: ToolRecord): Promise<void> {
    await writeDurably(this.#path, `${JSON.stringify(record, null, 2)}\n`)
    this.#unwrittenRecord = null
  }

  /**
   * Saves slots.json, or keeps its content in memory if the write fails, because a full disk must not block a rollback.
   * After the reboot, muster then still detects the rollback, but no longer knows the reason.
   */
  async #writeOrCache(record: ToolRecord): Promise<void> {
    this.#unwrittenRecord = record
    await this.#writeRecord(record).catch(() => undefined)
  }
}

async function readRecord(path: string): Promise<ToolRecord> {
  const text = await nullIfMissing(readFile(path, 'utf8'))
  return text === null ? EMPTY_RECORD : parseSlotRecord(path, text, recordSchema)
}

/** Returns the slot of the latest trial boot, under the name that the update tool gave it. */
export async function readLastArmedSlot(path: string): Promise<string | null> {
  const { armed, ended } = await readRecord(path)
  return (armed ?? ended)?.slot ?? null
}

function withOutcome(
  record: ToolRecord,
  { attempt, digest, slot, from }: ArmedSlot,
  how: 'confirmed' | 'rolled-back',
  reason: string | null,
): ToolRecord {
  return {
    ...record,
    armed: null,
    ended: { attempt, digest, slot, from, how, reason },
    leaving: null,
  }
}

/**
 * Updates the record of a requested OS rollback after a reboot. The rollback is complete if another image booted. If
 * the failed image booted again, the request is cleared so that muster repeats the rollback.
 */
function resolveRollback(record: ToolRecord, running: ToolSlot | null, bootId: string): ToolRecord {
  const { leaving } = record
  const lastUpgrade = record.armed ?? record.ended
  if (leaving === null || lastUpgrade === null || leaving.bootId === bootId) return record
  if (running?.slot === lastUpgrade.slot) return { ...record, leaving: null }
  return withOutcome(record, lastUpgrade, 'rolled-back', leaving.reason)
}

/** Returns the OS image that is installed but not booted yet, whether or not it is selected for the next boot. */
const findReadyImage = ({ record: { staged, armed }, bootId }: EngineState): ToolRecord['staged'] =>
  staged ?? (armed?.bootId === bootId && armed.isSet ? armed : null)

/** Returns whether an image that muster installed is set to boot next, is on trial, or is running after its trial. */
function isPending(state: EngineState): boolean {
  const { record, running, next } = state
  const isRunning = running !== null && running.slot === record.ended?.slot
  return next.slot === record.staged?.slot || computeTrial(state) !== null || isRunning
}

/** Returns whether the system's update tool still reports the expected image digest for the slot. */
const isStillInSlot = (
  { slots }: ObservedToolState,
  { slot, own: toolDigest }: { readonly slot: string; readonly own: string | null },
): boolean => slots.some((toolSlot) => toolSlot.slot === slot && toolSlot.digest === toolDigest)

const findKnownImage = (
  { known }: ToolRecord,
  { slot, digest }: ToolSlot,
): ToolRecord['known'][number] | undefined =>
  known.find((image) => image.slot === slot && image.own === digest)

const isRunningArmedImage = (
  { running, isOverwritten }: EngineState,
  armed: { readonly slot: string; readonly own: string | null; readonly digest: string },
): boolean => running?.slot === armed.slot && running.digest === armed.own && !isOverwritten(armed.digest)

/** Returns the ID of the rollout step that installed the running slot, if it can be rolled back. */
function findReversibleLockId({ record: { ended, armed }, running }: EngineState): number | null {
  if (ended === null || armed !== null || running === null || running.slot !== ended.slot) return null
  return ended.from === null || ended.from === running.slot ? null : ended.attempt
}

/** Returns the trial boot that is scheduled or running, or null if there is none or the machine has fallen back. */
function computeTrial(state: EngineState): SlotStatus['trial'] {
  const { record, bootId } = state
  const { armed } = record
  if (armed === null) return null

  const buildTrial = (isBooted: boolean): SlotStatus['trial'] => ({
    attempt: armed.attempt,
    digest: armed.digest,
    triesLeft: null,
    isBooted,
  })

  if (isRunningArmedImage(state, armed)) return buildTrial(true)
  return armed.bootId === bootId && armed.isSet ? buildTrial(false) : null
}
