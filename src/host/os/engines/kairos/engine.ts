/**
 * Slots in the Kairos layout. Differs from kairos-agent's upgrade wherever that can leave a machine
 * unbootable:
 *
 *     stage    if active runs and was not given up, a copy of it, labelled COS_PASSIVE, replaces passive;
 *              then the image is written to transition.img, verified, labelled and recorded
 *     arm      GRUB's default becomes what runs instead of active; record and counters are set;
 *              transition.img replaces active.img; last, active is the default again
 *     confirm  clears the counters and the trial's record
 *
 * There is always an active.img, and every label matches its boot entry. The running slot's bytes are never
 * written: its deleted file lives on until the reboot. An image that was given up never boots again, wherever
 * the power is cut, and never becomes passive.
 *
 * After a boot from passive or recovery only active is replaced.
 */
import { dirname } from 'node:path'
import {
  NO_TRAITS,
  notInAnySlot,
  type PreparedImage,
  type SlotEngine,
  SlotError,
  type SlotStatus,
  type StagedRoot,
  type StageTarget,
  type TrialBoot,
} from '../../slot-engine.ts'
import { refuseOnTrial, toConfirm, toRollBack } from '../trial-checks.ts'
import * as assessment from './boot-counting.ts'
import type { BootedSlot } from './booted-slot.ts'
import { type BootFacts, fallbackOf } from './fallback.ts'
import { changeEnvBlock, formatEnvBlock, type GrubEnv, parseEnvBlock } from './grub-env.ts'
import { type KairosLayout, type KairosSlot, LABELS } from './layout.ts'
import { formatRecord, parseRecord, type SlotRecord, withImage } from './record.ts'
import type { SlotDisk } from './slot-disk.ts'
import { type KairosStages, NO_STAGES } from './stages.ts'
import { uuidOfDigest } from './superblock.ts'

export interface KairosEngineOptions {
  readonly layout: KairosLayout
  readonly disk: SlotDisk
  booted(): Promise<BootedSlot>
  /** @throws SlotError if this machine's boot loader could not start it */
  fits?(image: string): Promise<void>
  readonly stages?: KairosStages
}

const SPARE_BYTES = 4 * 1024 * 1024

interface Facts extends BootFacts {
  readonly uuids: Readonly<Record<'active' | 'passive', string | null>>
}

export class KairosEngine implements SlotEngine {
  readonly declares = NO_TRAITS
  readonly #layout: KairosLayout
  readonly #disk: SlotDisk
  readonly #booted: () => Promise<BootedSlot>
  readonly #fits: (image: string) => Promise<void>
  readonly #stages: KairosStages

  constructor({ layout, disk, booted, fits, stages }: KairosEngineOptions) {
    this.#layout = layout
    this.#disk = disk
    this.#booted = booted
    this.#fits = fits ?? (async () => undefined)
    this.#stages = stages ?? NO_STAGES
  }

  async status(): Promise<SlotStatus> {
    const facts = await this.#facts()
    const { record, booted, uuids } = facts
    const trial = trialOf(facts)
    const fallback = fallbackOf(facts)
    const imageOf = (uuid: string | null) => record.images.find((image) => image.uuid === uuid)
    const running = imageOf(facts.bootedUuid)
    // After a power cut it may be active already.
    const isStaged = (await this.#disk.size(this.#layout.transition)) !== null
    const slot = async (name: 'active' | 'passive'): Promise<SlotStatus['slots'][number]> => {
      const uuid = uuids[name]
      if (uuid === null) {
        // The file has no file system.
        const isThere = (await this.#disk.size(this.#layout[name])) !== null
        return { slot: name, digest: null, version: null, state: isThere ? 'bad' : 'empty' }
      }
      const image = imageOf(uuid)
      const isTrial = name === 'active' && trial !== null && uuid === record.armed?.uuid
      const hasFailed = fallback !== null && image?.digest === fallback.from
      // Or an upgrade to the same image would take it from there.
      const hasGivenWay =
        booted.slot === 'passive' && assessment.fallOf(booted, facts.assessment) !== undefined
      const isBad = name === 'active' && (hasFailed || hasGivenWay)
      const state = isTrial ? 'trial' : isBad ? 'bad' : 'good'
      return { slot: name, digest: image?.digest ?? null, version: image?.version ?? null, state }
    }
    return {
      booted: { slot: booted.slot, digest: running?.digest ?? null, version: running?.version ?? null },
      next: nextOf(facts),
      slots: [await slot('active'), await slot('passive'), await this.#recovery(record)],
      bootId: booted.bootId,
      staged: record.staged !== null && isStaged ? { digest: record.staged.digest } : null,
      trial,
      fallback,
      reversible: reversibleIn(facts),
    }
  }

  async stage(target: StageTarget): Promise<void> {
    const facts = await this.#facts()
    const { record, uuids, booted } = facts
    refuseOnTrial(trialOf(facts))
    const isActiveRunning = booted.slot === 'active' && displacedIn(record, booted.bootId) === null
    const isWorthIt = isActiveRunning && uuids.active !== null && !isGivenUp(record, uuids.active)
    const needsCopy = isWorthIt && uuids.passive !== uuids.active
    if (target.path === null && target.ref === null) return this.#stageFormer(target, facts, needsCopy)
    const image = fileOf(target)
    if (await this.#isStaged(record, image.digest)) return
    await this.#fits(image.path)
    await this.#disk.writable(async () => {
      await this.#clear(record)
      const [active, passive] = await this.#sizes()
      // During the copy active is there twice; then the old passive is gone.
      await this.#checkRoom(Math.max(needsCopy ? active : 0, image.size + (needsCopy ? active - passive : 0)))
    })
    // Only now: the check is retried for ever, and people's hooks would run each time.
    await this.#stages.before()
    await this.#disk.writable(async () => {
      if (needsCopy) await this.#copyRunning(uuids.active ?? '')
      await this.#fill(image)
    })
  }

  /**
   * For an image in passive, before the running one replaces it; or in active, after a power cut before GRUB
   * was told to boot it.
   */
  async #stageFormer(
    { digest, version }: StageTarget,
    { record, uuids, booted }: Facts,
    needsCopy: boolean,
  ): Promise<void> {
    const { active, passive, transition } = this.#layout
    const uuid = uuidOfDigest(digest)
    const isStaged = await this.#isStaged(record, digest)
    const isInActive = booted.slot === 'passive' && uuids.active === uuid
    if (!isStaged && !isInActive && uuids.passive !== uuid) throw notInAnySlot(digest)
    await this.#disk.writable(async () => {
      if (!isStaged) {
        await this.#clear(record)
        const [activeSize, passiveSize] = await this.#sizes()
        await this.#checkRoom(isInActive ? activeSize : passiveSize + (needsCopy ? activeSize : 0))
        await this.#disk.copy(isInActive ? active : passive, transition)
        await this.#finish({ uuid, digest, version })
      }
      // The next call completes this; until then a fallback boots the older passive.
      if (needsCopy) await this.#copyRunning(uuids.active ?? '')
    })
  }

  async #clear(record: SlotRecord): Promise<void> {
    if (record.staged !== null) await this.#write({ ...record, staged: null })
    await this.#disk.remove(this.#layout.transition)
    await this.#disk.remove(this.#layout.copy)
  }

  async #sizes(): Promise<readonly [number, number]> {
    const { active, passive } = this.#layout
    return [(await this.#disk.size(active)) ?? 0, (await this.#disk.size(passive)) ?? 0]
  }

  async stagedRoot(): Promise<StagedRoot> {
    return { path: this.#layout.transition, tool: null }
  }

  async arm({ attempt, digest }: TrialBoot): Promise<void> {
    const facts = await this.#facts()
    const { record, booted, uuids, bootedUuid, grubenv } = facts
    const uuid = uuidOfDigest(digest)
    const isSame = record.armed?.attempt === attempt
    const isWaiting = record.armed?.uuid === uuid && record.armed.bootId === booted.bootId
    // Armed in this boot, it may be in active already. After a fallback, the second try uses the staged copy.
    const isAgain = fallbackOf(facts) !== null && (await this.#isStaged(record, digest))
    const swapped = (isSame || isWaiting) && uuids.active === uuid && !isAgain ? record.armed : null
    const isArmed = grubenv.get(assessment.SAVED_ENTRY) === assessment.ENTRY_ACTIVE
    if (swapped !== null && isSame && (isArmed || !isWaiting)) return
    if (swapped === null && !(await this.#isStaged(record, digest))) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        `no verified image with digest ${digest} is staged here`,
        'stage it first; if you did, the disk has lost or changed it: look at `dmesg`',
      )
    }
    const layout = this.#layout
    await this.#disk.writable(async () => {
      const from = { slot: booted.slot ?? 'unknown', uuid: bootedUuid }
      const armed = { ...(swapped ?? { digest, uuid, bootId: booted.bootId, from }), attempt }
      // Before the swap, active may hold an image that was given up, which new counters would let boot again.
      const same = booted.slot === 'recovery' ? assessment.ENTRY_RECOVERY : assessment.ENTRY_PASSIVE
      if (swapped === null) await this.#bootNext(same)
      await this.#write({ ...record, armed })
      await this.#setEnv(layout.assessment, assessment.armed())
      if (swapped === null) await this.#disk.move(layout.transition, layout.active)
      await this.#bootNext(assessment.ENTRY_ACTIVE)
      await this.#write({ ...record, armed, ended: null, staged: null })
    })
    if (swapped === null) await this.#stages.after()
  }

  async confirm(attempt: number): Promise<void> {
    const facts = await this.#facts()
    const { record } = facts
    const armed = toConfirm(record, trialOf(facts), attempt)
    if (armed === null) return
    const { digest } = armed
    await this.#disk.writable(async () => {
      await this.#setEnv(this.#layout.assessment, assessment.settled())
      await this.#write({
        ...record,
        armed: null,
        ended: { attempt, digest, how: 'confirmed', reason: null, displaced: null },
      })
    })
  }

  async rollback(attempt: number, reason: string): Promise<void> {
    const { record, uuids, booted } = await this.#facts()
    const last = toRollBack(record, attempt)
    if (last === null) return
    const { digest } = last
    if (uuids.passive === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'the passive slot is empty: there is nothing to go back to',
        'give it a good image with `muster upgrade`',
      )
    }
    const { bootId } = booted
    const running = displacedIn(record, bootId)
    const displaced = running === null ? null : { bootId, uuid: running.uuid }
    await this.#disk.writable(async () => {
      // From here on GRUB boots the previous image, whatever the counters say.
      await this.#bootNext(assessment.ENTRY_PASSIVE)
      await this.#setEnv(this.#layout.assessment, assessment.settled())
      await this.#write({
        ...record,
        armed: null,
        ended: { attempt, digest, how: 'rolled-back', reason: reason.slice(0, 1_024), displaced },
      })
    })
  }

  /**
   * Keeps the trial open until muster confirms it: some systems do so as soon as userspace starts. After an
   * attempt that never got to its swap, this boot must not count.
   */
  async begin(): Promise<void> {
    const facts = await this.#facts()
    const changes =
      trialOf(facts)?.isBooted === true
        ? assessment.held()
        : fallbackOf(facts)?.reason === 'never-armed'
          ? assessment.settled()
          : {}
    await this.#assess(facts.assessment, changes)
  }

  /**
   * Tells GRUB that this boot came up. Once in each boot, before the daemon starts. It does not read the record, so
   * that a damaged one does not cost the machine its system.
   *
   * @returns whether the machine is to reboot, for one more try of its system
   */
  async cameUp(): Promise<boolean> {
    const { assessment: path, fault } = this.#layout
    const booted = await this.#booted()
    const env = await this.#env(path)
    const { changes, isAgain } = assessment.afterBoot(booted, env)
    await this.#assess(env, changes)
    const isWell = booted.slot !== 'recovery' && booted.fell === undefined
    if (isWell && (await this.#disk.size(fault)) !== null)
      await this.#disk.writable(() => this.#disk.remove(fault))
    return isAgain
  }

  /**
   * In recovery, for a person: writes this system over the slot that boots next. The copy is complete and labelled
   * before it takes the name.
   */
  async restore(): Promise<'active' | 'passive'> {
    const facts = await this.#facts()
    const { recovery, transition, assessment: path } = this.#layout
    const own = facts.booted.slot === 'recovery' ? await this.#disk.superblock(recovery.image) : null
    if (own === null)
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'this is not the recovery system of a disk from `muster image make`',
        'a machine that runs gets its system anew by `muster upgrade`; on Kairos use `kairos-agent upgrade`',
      )
    const { slot: next, once } = nextOf(facts)
    if (once)
      throw new SlotError(
        'MUSTER_E_SLOT_TRIAL',
        'the next boot is a trial of a new image, or was chosen for once',
        'run `reboot` first: if that does not start, the machine falls back by itself',
      )
    const slot = next === 'passive' ? next : 'active'
    await this.#disk.writable(async () => {
      await this.#clear(facts.record)
      await this.#checkRoom((await this.#disk.size(recovery.image)) ?? 0)
      await this.#disk.copy(recovery.image, transition)
      await this.#disk.seal(transition, { label: LABELS[slot], uuid: own.uuid })
      await this.#disk.move(transition, this.#layout[slot])
      await this.#setEnv(path, assessment.uncounted())
    })
    return slot
  }

  async #assess(env: GrubEnv, changes: Readonly<Record<string, string | null>>): Promise<void> {
    if (Object.entries(changes).every(([name, value]) => (env.get(name) ?? null) === value)) return
    await this.#disk.writable(() => this.#setEnv(this.#layout.assessment, changes))
  }

  /**
   * GRUB always finds a recovery: the copy is complete and labelled before it takes the name, and the
   * installer's squashfs goes last. Only booted and confirmed images are copied, so recovery never gets
   * worse.
   */
  async renewRecovery(): Promise<boolean> {
    const { record, booted, uuids } = await this.#facts()
    const { ended, armed } = record
    const image = record.images.find(({ uuid }) => uuid === uuids.active)
    const isProven = booted.slot === 'active' && armed === null && ended?.how === 'confirmed'
    if (!isProven || image === undefined || image.digest !== ended.digest) return false
    if (record.recovery === image.digest) return false
    const { active, recovery } = this.#layout
    const isThere = await this.#disk.withRecovery(async () => {
      await this.#disk.remove(recovery.copy)
      const size = (await this.#disk.size(active)) ?? 0
      await this.#checkRoom(size, dirname(recovery.copy))
      await this.#disk.copy(active, recovery.copy)
      await this.#disk.seal(recovery.copy, { label: LABELS.recovery, uuid: image.uuid })
      await this.#disk.move(recovery.copy, recovery.image)
      await this.#disk.remove(recovery.squashed)
      return true
    })
    if (isThere === null) return false
    await this.#disk.writable(() => this.#write({ ...record, recovery: image.digest }))
    return true
  }

  async #facts(): Promise<Facts> {
    const layout = this.#layout
    const record = parseRecord(layout.record, await this.#disk.read(layout.record))
    const booted = await this.#booted()
    const active = await this.#disk.superblock(layout.active)
    const passive = await this.#disk.superblock(layout.passive)
    const uuids = { active: active?.uuid ?? null, passive: passive?.uuid ?? null }
    return {
      record,
      booted,
      uuids,
      activeUuid: uuids.active,
      bootedUuid: bootedUuid(record, booted, uuids),
      assessment: await this.#env(layout.assessment),
      grubenv: await this.#env(layout.grubenv),
    }
  }

  async #isStaged(record: SlotRecord, digest: string): Promise<boolean> {
    if (record.staged?.digest !== digest) return false
    if ((await this.#disk.size(this.#layout.transition)) === null) return false
    return (await this.#disk.digest(this.#layout.transition)) === record.staged.sealed
  }

  /** @param bytes on top of what the images use now */
  async #checkRoom(bytes: number, on = this.#layout.state): Promise<void> {
    const needed = bytes + SPARE_BYTES
    const free = await this.#disk.free(on)
    if (free >= needed) return
    throw new SlotError(
      'MUSTER_E_SLOT_SPACE',
      `${on} has ${mebibytes(free)} MiB free, the image needs ${mebibytes(needed)}`,
      'make room there, or use a smaller image; the slots are unchanged',
    )
  }

  /** A fallback then boots what worked last. */
  async #copyRunning(uuid: string): Promise<void> {
    const { active, copy, passive } = this.#layout
    await this.#disk.copy(active, copy)
    await this.#disk.seal(copy, { label: LABELS.passive, uuid })
    await this.#disk.move(copy, passive)
  }

  async #fill(image: PreparedImage): Promise<void> {
    const { transition } = this.#layout
    const read = await this.#disk.copy(image.path, transition)
    if (read !== image.digest) {
      await this.#disk.remove(transition)
      throw new SlotError(
        'MUSTER_E_SLOT_DIGEST',
        `${image.path} has digest ${read}, not ${image.digest}`,
        'the image is damaged, or a different one: fetch it again; the slots are unchanged',
      )
    }
    await this.#stages.inside(transition)
    const { digest, version } = image
    await this.#finish({ uuid: uuidOfDigest(digest), digest, version })
  }

  async #finish(image: SlotRecord['images'][number]): Promise<void> {
    const { transition, record: path } = this.#layout
    const { uuid, digest } = image
    await this.#disk.seal(transition, { label: LABELS.active, uuid })
    const sealed = await this.#disk.digest(transition)
    const record = parseRecord(path, await this.#disk.read(path))
    await this.#write({ ...record, ...withImage(record, image), staged: { digest, uuid, sealed } })
  }

  async #recovery({ recovery, images }: SlotRecord): Promise<SlotStatus['slots'][number]> {
    const image = images.find(({ digest }) => digest === recovery)
    // Known from the record even while the partition is not mounted.
    if (image !== undefined) {
      return { slot: 'recovery', digest: image.digest, version: image.version, state: 'good' }
    }
    const { image: own, squashed } = this.#layout.recovery
    const sizes = [await this.#disk.size(own), await this.#disk.size(squashed)]
    const isThere = sizes.some((size) => size !== null)
    return { slot: 'recovery', digest: null, version: null, state: isThere ? 'unknown' : 'empty' }
  }

  async #env(path: string): Promise<GrubEnv> {
    return parseEnvBlock((await this.#disk.read(path)) ?? new Uint8Array())
  }

  /** GRUB opens the file by name at every boot. */
  async #setEnv(path: string, changes: Readonly<Record<string, string | null>>): Promise<void> {
    const before = (await this.#disk.read(path)) ?? formatEnvBlock(new Map())
    await this.#disk.write(path, changeEnvBlock(before, changes))
  }

  #bootNext(entry: string): Promise<void> {
    return this.#setEnv(this.#layout.grubenv, {
      [assessment.SAVED_ENTRY]: entry,
      [assessment.NEXT_ENTRY]: null,
    })
  }

  #write(record: SlotRecord): Promise<void> {
    return this.#disk.write(this.#layout.record, formatRecord(record))
  }
}

function fileOf(target: StageTarget): PreparedImage {
  const { path, size } = target
  if (path !== null && size !== null) return { ...target, path, size }
  throw new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    'these slots take an image in a file, not a reference',
    'give the image itself: muster makes a file from it',
  )
}

const mebibytes = (bytes: number): number => Math.ceil(bytes / (1024 * 1024))

/** The running image, if another one has replaced its file since the boot. */
function displacedIn({ armed, ended }: SlotRecord, bootId: string): { readonly uuid: string | null } | null {
  if (armed?.bootId === bootId) return armed.from
  return ended?.displaced?.bootId === bootId ? ended.displaced : null
}

/** It may still run, or run again by a person's choice. */
const isGivenUp = ({ ended }: SlotRecord, uuid: string): boolean =>
  ended?.how === 'rolled-back' && uuidOfDigest(ended.digest) === uuid

function bootedUuid(
  record: SlotRecord,
  { slot, bootId }: BootedSlot,
  uuids: Readonly<Record<'active' | 'passive', string | null>>,
): string | null {
  const displaced = displacedIn(record, bootId)
  if (displaced !== null) return displaced.uuid
  return slot === 'active' || slot === 'passive' ? uuids[slot] : null
}

function trialOf({
  record,
  booted,
  bootedUuid: running,
  assessment: env,
  uuids,
}: Facts): SlotStatus['trial'] {
  const { armed } = record
  if (armed === null) return null
  const of = (isBooted: boolean): SlotStatus['trial'] => ({
    attempt: armed.attempt,
    digest: armed.digest,
    triesLeft: assessment.triesLeft(env, isBooted),
    isBooted,
  })
  if (armed.bootId === booted.bootId) return uuids.active === armed.uuid ? of(false) : null
  return running === armed.uuid && booted.slot === 'active' ? of(true) : null
}

/** Until the next copy, passive holds the previous image. */
function reversibleIn({ record, booted, bootedUuid: running, uuids }: Facts): number | null {
  const { ended, armed } = record
  if (ended === null || armed !== null || booted.slot !== 'active' || running !== uuidOfDigest(ended.digest))
    return null
  return uuids.passive === null || uuids.passive === running ? null : ended.attempt
}

/** GRUB clears a one-time entry when booting it. */
function nextOf({ grubenv, assessment: env, record, uuids }: Facts): SlotStatus['next'] {
  const once = grubenv.get(assessment.NEXT_ENTRY)
  const entry = once === undefined || once === '' ? grubenv.get(assessment.SAVED_ENTRY) : once
  const slots: Readonly<Record<string, KairosSlot>> = {
    [assessment.ENTRY_ACTIVE]: 'active',
    [assessment.ENTRY_PASSIVE]: 'passive',
    [assessment.ENTRY_RECOVERY]: 'recovery',
  }
  const slot = entry === undefined || entry === '' ? 'active' : (slots[entry] ?? null)
  const isTrial = slot === 'active' && record.armed !== null && uuids.active === record.armed.uuid
  const isSpent = isTrial && assessment.triesLeft(env) === 0
  return {
    slot: isSpent ? 'passive' : slot,
    once: (once !== undefined && once !== '') || (isTrial && !isSpent),
  }
}
