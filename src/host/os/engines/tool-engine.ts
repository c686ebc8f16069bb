/**
 * Implements a slot engine on top of an operating system's own update tool. <state>/slots.json records which slot holds
 * which image, which trial boot was scheduled, and its outcome. The record is written before the tool runs, so that the
 * intended change is known after a power cut.
 */
import { readFile } from 'node:fs/promises'
import * as z from 'zod'
import { versionFrom } from '../../../core/plan/os.ts'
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
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts, ToolSlot } from './tool.ts'
import { refuseOnTrial, toConfirm, toRollBack } from './trial-checks.ts'

const name = z.string().max(256)
const attempt = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER)
const recordSchema = z.strictObject({
  version: z.literal(1),
  /**
   * The OS images that muster installed, newest last. `digest` is muster's ID for an image, and `own` is the ID that
   * the system's update tool (such as bootc or RAUC) reports for it.
   */
  known: z
    .array(z.strictObject({ slot: name, own: name.nullable(), digest: name, version: name.nullable() }))
    .max(32),
  staged: z.strictObject({ slot: name, own: name.nullable(), digest: name }).nullable(),
  armed: z
    .strictObject({
      attempt,
      digest: name,
      slot: name,
      own: name.nullable(),
      from: name.nullable(),
      bootId: name,
      /**
       * Whether the update tool has selected the new slot for the next boot. If it has, and another slot boots, muster
       * concludes that the new image failed.
       */
      isSet: z.boolean(),
    })
    .nullable(),
  ended: z
    .strictObject({
      attempt,
      digest: name,
      slot: name,
      from: name.nullable(),
      how: z.enum(['confirmed', 'rolled-back']),
      reason: z.string().max(1_024).nullable(),
    })
    .nullable(),
  /**
   * A pending rollback that the update tool may not have performed yet, with the boot ID at the time of the request.
   */
  leaving: z
    .strictObject({ bootId: name, reason: z.string().max(1_024) })
    .nullable()
    .default(null),
})
type Record = z.infer<typeof recordSchema>
const EMPTY: Record = { version: 1, known: [], staged: null, armed: null, ended: null, leaving: null }
const KNOWN_MAX = 32

const NEVER_SET: FallbackCause = {
  reason: 'never-armed',
  evidence: 'the power was cut before the next boot was set, or at that moment',
}
const NO_REASON: FallbackCause = {
  reason: 'unknown',
  evidence: 'the machine did not boot the slot with the new image; the system does not record why',
}

export interface ToolEngineOptions {
  readonly tool: SlotTool
  readonly path: string
  bootId(): Promise<string>
}

interface Facts extends ToolFacts {
  readonly record: Record
  readonly bootId: string
  readonly running: ToolSlot | null
  /** Returns whether the running slot provably holds another image than this one. */
  readonly isOverwritten: (digest: string) => boolean
}

export class ToolEngine implements SlotEngine {
  readonly #tool: SlotTool
  readonly #path: string
  readonly #bootId: () => Promise<string>
  #unwritten: Record | null = null

  constructor({ tool, path, bootId }: ToolEngineOptions) {
    this.#tool = tool
    this.#path = path
    this.#bootId = bootId
  }

  get declares(): SlotEngine['declares'] {
    return this.#tool.declares
  }

  get reboot(): SlotEngine['reboot'] {
    return this.#tool.reboot?.bind(this.#tool)
  }

  get prefetch(): SlotEngine['prefetch'] {
    return this.#tool.prefetch?.bind(this.#tool)
  }

  async begin(): Promise<void> {
    // The system's update tool does the boot counting. Only clean up after an interrupted staging or a fallback.
    if (this.#tool.undoStage !== undefined && !isPending(await this.#facts())) await this.#tool.undoStage()
  }

  async status(): Promise<SlotStatus> {
    const facts = await this.#facts()
    const { record, running, bootId, slots } = facts
    const fallback = await this.#fallback(facts)
    const trial = trialOf(facts)
    const shown = slots.map((slot) => {
      const known = knownOf(record, slot)
      const isTrial = trial !== null && slot.slot === record.armed?.slot
      const isBad = fallback !== null && known?.digest === fallback.from && slot.slot !== running?.slot
      const settled = isBad && slot.state !== 'empty' ? 'bad' : slot.state
      return {
        slot: slot.slot,
        digest: known?.digest ?? slot.digest,
        version: known?.version ?? slot.version,
        state: isTrial ? 'trial' : settled,
      }
    })
    const booted = shown.find(({ slot }) => slot === running?.slot)
    return {
      booted: {
        slot: facts.booted,
        digest: booted?.digest ?? null,
        version: booted?.version ?? null,
      },
      next: facts.next,
      slots: shown,
      bootId,
      staged:
        record.staged === null || !isThere(facts, record.staged) ? null : { digest: record.staged.digest },
      trial,
      fallback,
      reversible: reversibleIn(facts),
    }
  }

  async stage(target: StageTarget): Promise<void> {
    const facts = await this.#facts()
    const { record } = facts
    refuseOnTrial(trialOf(facts))
    const ready = readyIn(facts)
    if (ready?.digest === target.digest && isThere(facts, ready)) return
    if (target.path === null && target.ref === null) {
      const there = facts.slots.find(
        (slot) => slot !== facts.running && (knownOf(record, slot)?.digest ?? slot.digest) === target.digest,
      )
      if (there === undefined) throw notInAnySlot(target.digest)
      await this.#write({ ...record, staged: { slot: there.slot, own: there.digest, digest: target.digest } })
      return
    }
    // Forget the last successful upgrade, so that it can no longer be rolled back. Staging the new image may overwrite
    // the slot to which that rollback would return.
    const ended = record.ended?.how === 'confirmed' ? null : record.ended
    const begun = { ...record, staged: null, ended }
    await this.#write(begun)
    const slot = await this.#tool.stage(target).catch(async (error: unknown) => {
      await this.#tool.undoStage?.()
      throw error
    })
    if (slot === null) return
    const after = await this.#tool.facts()
    const written = after.slots.find((each) => each.slot === slot)
    if (written === undefined || slot === after.booted) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `${this.#tool.name} reports that it wrote the image to slot ${slot}, ${written === undefined ? 'but does not list that slot' : 'but that slot holds the running system'}`,
        'check in the status output of the OS update tool which system boots next',
      )
    }
    const staged = { slot, own: written.digest, digest: target.digest }
    await this.#write({ ...begun, known: await this.#knownWith(record, written, target), staged })
  }

  async adoptRunning(target: StageTarget): Promise<boolean> {
    const { record, running } = await this.#facts()
    if (running === null) return false
    if (running.digest !== target.digest && (await this.#tool.runs?.(target)) !== true) return false
    await this.#write({ ...record, known: await this.#knownWith(record, running, target) })
    return true
  }

  /** Returns the list of known images, with the target as the content of this slot. */
  async #knownWith(
    record: Record,
    { slot, digest }: ToolSlot,
    target: StageTarget,
  ): Promise<Record['known']> {
    const origin = (await this.#tool.origin?.(target)) ?? null
    const version = origin === null ? target.version : versionFrom(target.version ?? '', origin)
    const others = record.known.filter((each) => each.slot !== slot)
    return [...others, { slot, own: digest, digest: target.digest, version }].slice(-KNOWN_MAX)
  }

  async stagedRoot(): Promise<StagedRoot | null> {
    const { staged } = await this.#read()
    const path = staged === null ? null : ((await this.#tool.rootOf?.(staged.slot)) ?? null)
    return path === null ? null : { path, tool: this.#tool.name.split(' ')[0] ?? null }
  }

  async arm({ attempt: number, digest }: TrialBoot): Promise<void> {
    const facts = await this.#facts()
    const { record, bootId, running } = facts
    // Do nothing if the new image is already selected for the next boot. The exception is a retry after the image
    // failed to boot (`isFallen`), which must select the image again.
    const isFallen = record.armed?.bootId !== bootId && trialOf(facts) === null
    if (record.armed?.attempt === number && record.armed.isSet && !isFallen) return
    const ready = readyIn(facts)
    if (ready?.digest !== digest || !isThere(facts, ready)) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        `no image with digest ${digest} is staged on this machine`,
        'stage the image again by repeating the upgrade; the OS update tool may have discarded it',
      )
    }
    const { slot, own } = ready
    const armed = { attempt: number, digest, slot, own, from: running?.slot ?? null, bootId, isSet: false }
    const begun = { ...record, armed, ended: null, leaving: null }
    await this.#write(begun)
    await (this.#tool.arm?.(armed) ?? this.#checkNextBoot(slot))
    await this.#write({ ...begun, armed: { ...armed, isSet: true }, staged: null })
  }

  async #checkNextBoot(slot: string): Promise<void> {
    const { next } = await this.#tool.facts()
    if (next.slot === slot) return
    throw new SlotError(
      'MUSTER_E_SLOT_NOT_STAGED',
      `the next boot in ${this.#tool.name} is set to ${next.slot ?? 'nothing'} instead of the staged deployment ${slot}`,
      'another program changed the default boot entry after staging, perhaps the system’s own updates: disable automatic updates, and stage the image again',
    )
  }

  async confirm(number: number): Promise<void> {
    const facts = await this.#facts()
    const { record } = facts
    const armed = toConfirm(record, trialOf(facts), number)
    if (armed === null) return
    await this.#tool.confirm(armed)
    await this.#write(withEnd(record, armed, 'confirmed', null))
  }

  async rollback(number: number, reason: string): Promise<void> {
    const { record, bootId, running, next } = await this.#facts()
    // Repeat a rollback if the rejected image is set to boot next again. A tool that reboots to roll back may still
    // report that image while it shuts down, and must not be run twice.
    const isReversed = next.slot === record.ended?.slot && !this.declares.rollbackReboots
    const last: ArmedSlot | null = toRollBack(record, number) ?? (isReversed ? record.ended : null)
    if (last === null) return
    const leaving = { bootId, reason: reason.slice(0, 1_024) }
    // Record the rollback as pending before running the update tool, because some tools reboot immediately.
    await this.#writeOrCache({ ...record, leaving })
    try {
      await this.#tool.rollback(last, reason)
    } catch (error) {
      await this.#writeOrCache(record)
      throw error
    }
    await this.#writeOrCache(withEnd(record, last, 'rolled-back', leaving.reason))
    if (running?.slot === last.from) await this.#tool.undoStage?.()
  }

  async unstage(): Promise<void> {
    const { record, running, next } = await this.#facts()
    await this.#write({ ...record, staged: null })
    if (running !== null && next.slot !== null && next.slot !== running.slot) {
      const staged = { attempt: 0, digest: record.staged?.digest ?? '', slot: next.slot, from: running.slot }
      await this.#tool.rollback(staged, 'the rollout step ended before the trial boot was scheduled')
    }
    await this.#tool.undoStage?.()
  }

  async #fallback(facts: Facts): Promise<Fallback | null> {
    const { record, bootId } = facts
    const { armed, ended } = record
    if (armed === null) {
      if (ended?.how !== 'rolled-back') return null
      const { attempt: number, digest, reason } = ended
      return {
        from: digest,
        attempt: number,
        reason: 'unhealthy',
        evidence: reason ?? 'the image was marked as failed',
      }
    }
    if (armed.bootId === bootId || isTarget(facts, armed)) return null
    // Ask the update tool why the new image failed only if the image was selected for booting, because the tool also
    // marks a partly written slot as bad. With a tool that reboots as soon as it selects an image (`armReboots`),
    // muster may have had no time to record the selection, so assume that it happened.
    const isSet = armed.isSet || this.declares.armReboots
    const why = (isSet ? await this.#tool.why(armed) : null) ?? (armed.isSet ? NO_REASON : NEVER_SET)
    return { from: armed.digest, attempt: armed.attempt, ...why }
  }

  async #facts(): Promise<Facts> {
    const facts = await this.#tool.facts()
    const running = facts.slots.find(({ slot }) => slot === facts.booted) ?? null
    const bootId = await this.#bootId()
    const record = resolveRollback(await this.#read(), running, bootId)

    const isOverwritten = (digest: string): boolean =>
      running !== null && this.#tool.isOverwritten?.(running, digest) === true

    const known = record.known.filter(({ slot, digest }) => slot !== running?.slot || !isOverwritten(digest))
    return { ...facts, record: { ...record, known }, running, bootId, isOverwritten }
  }

  async #read(): Promise<Record> {
    return this.#unwritten ?? (await readRecord(this.#path))
  }

  async #write(record: Record): Promise<void> {
    await writeDurably(this.#path, `${JSON.stringify(record, null, 2)}\n`)
    this.#unwritten = null
  }

  /**
   * Saves slots.json, or keeps its content in memory if the write fails, because a full disk must not block a rollback.
   * After the reboot, muster then still detects the rollback, but no longer knows the reason.
   */
  async #writeOrCache(record: Record): Promise<void> {
    this.#unwritten = record
    await this.#write(record).catch(() => undefined)
  }
}

async function readRecord(path: string): Promise<Record> {
  const text = await nullIfMissing(readFile(path, 'utf8'))
  return text === null ? EMPTY : parseSlotRecord(path, text, recordSchema)
}

/** Returns the slot of the latest trial boot, under the name that the update tool gave it. */
export async function lastArmed(path: string): Promise<string | null> {
  const { armed, ended } = await readRecord(path)
  return (armed ?? ended)?.slot ?? null
}

function withEnd(
  record: Record,
  { attempt: number, digest, slot, from }: ArmedSlot,
  how: 'confirmed' | 'rolled-back',
  reason: string | null,
): Record {
  return {
    ...record,
    armed: null,
    ended: { attempt: number, digest, slot, from, how, reason },
    leaving: null,
  }
}

/**
 * Updates the record of a requested OS rollback after a reboot. The rollback is complete if another image booted. If
 * the failed image booted again, the request is cleared so that muster repeats the rollback.
 */
function resolveRollback(record: Record, running: ToolSlot | null, bootId: string): Record {
  const { leaving } = record
  const last = record.armed ?? record.ended
  if (leaving === null || last === null || leaving.bootId === bootId) return record
  if (running?.slot === last.slot) return { ...record, leaving: null }
  return withEnd(record, last, 'rolled-back', leaving.reason)
}

/** Returns the OS image that is installed but not booted yet, whether or not it is selected for the next boot. */
const readyIn = ({ record: { staged, armed }, bootId }: Facts): Record['staged'] =>
  staged ?? (armed?.bootId === bootId && armed.isSet ? armed : null)

/** Returns whether an image that muster installed is set to boot next, is on trial, or is running after its trial. */
function isPending(facts: Facts): boolean {
  const { record, running, next } = facts
  const isRunning = running !== null && running.slot === record.ended?.slot
  return next.slot === record.staged?.slot || trialOf(facts) !== null || isRunning
}

/** Returns whether the system's update tool still reports the expected image digest (`own`) for the slot. */
const isThere = (
  { slots }: ToolFacts,
  { slot, own }: { readonly slot: string; readonly own: string | null },
): boolean => slots.some((each) => each.slot === slot && each.digest === own)

const knownOf = ({ known }: Record, { slot, digest }: ToolSlot): Record['known'][number] | undefined =>
  known.find((each) => each.slot === slot && each.own === digest)

const isTarget = (
  { running, isOverwritten }: Facts,
  armed: { readonly slot: string; readonly own: string | null; readonly digest: string },
): boolean => running?.slot === armed.slot && running.digest === armed.own && !isOverwritten(armed.digest)

function reversibleIn({ record: { ended, armed }, running }: Facts): number | null {
  if (ended === null || armed !== null || running === null || running.slot !== ended.slot) return null
  return ended.from === null || ended.from === running.slot ? null : ended.attempt
}

function trialOf(facts: Facts): SlotStatus['trial'] {
  const { record, bootId } = facts
  const { armed } = record
  if (armed === null) return null

  const of = (isBooted: boolean): SlotStatus['trial'] => ({
    attempt: armed.attempt,
    digest: armed.digest,
    triesLeft: null,
    isBooted,
  })

  if (isTarget(facts, armed)) return of(true)
  return armed.bootId === bootId && armed.isSet ? of(false) : null
}
