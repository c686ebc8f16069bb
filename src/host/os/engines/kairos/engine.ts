/**
 * Implements A/B slots in the Kairos disk layout, avoiding the steps of kairos-agent's upgrade that can leave a machine
 * unbootable:
 *
 *     stage    If the active image is running and has not failed, copy it to the passive slot as COS_PASSIVE.
 *              Then write the new image to transition.img, and verify, label and record it.
 *     arm      Point GRUB's default at the fallback slot, set the record and the boot counters,
 *              rename transition.img to active.img, and point the default at the active slot again.
 *     confirm  Clear the boot counters and the record of the trial boot.
 *
 * active.img always exists, and every label that an initrd needs matches its boot entry. The running image is never
 * modified: its unlinked file stays in use until the reboot. A failed image never boots again or becomes the passive
 * image, even after a power cut. After a boot from the passive or recovery slot, only the active slot is replaced.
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
import { GrubConfigUpdate } from './grub-config-update.ts'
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
  /** Checks that this machine's boot loader can boot the OS image at this path, and throws a SlotError if not. */
  fits?(image: string): Promise<void>
  /** Whether the running image's initrd finds its root by file name, so that it boots from any slot without a new label. */
  readonly ignoresLabel?: boolean
  readonly stages?: KairosStages
  /** The text that replaces an older grub.cfg after an upgrade. Without it, the installed file stays. */
  readonly grubConfig?: string
}

const SPARE_BYTES = 4 * 1024 * 1024
/** During an upgrade, the state partition holds the running image, its copy, and the new image. */
const IMAGES_IN_UPGRADE = 3

interface Facts extends BootFacts {
  readonly uuids: Readonly<Record<'active' | 'passive', string | null>>
}

export class KairosEngine implements SlotEngine {
  readonly declares = NO_TRAITS
  readonly #layout: KairosLayout
  readonly #disk: SlotDisk
  readonly #booted: () => Promise<BootedSlot>
  readonly #fits: (image: string) => Promise<void>
  readonly #ignoresLabel: boolean
  readonly #stages: KairosStages
  readonly #grubConfig: string | undefined
  readonly #configUpdate: GrubConfigUpdate

  constructor({ layout, disk, booted, fits, ignoresLabel = false, stages, grubConfig }: KairosEngineOptions) {
    this.#layout = layout
    this.#disk = disk
    this.#booted = booted
    this.#fits = fits ?? (async () => undefined)
    this.#ignoresLabel = ignoresLabel
    this.#stages = stages ?? NO_STAGES
    this.#grubConfig = grubConfig
    this.#configUpdate = new GrubConfigUpdate(disk, layout.state)
  }

  async status(): Promise<SlotStatus> {
    const facts = await this.#facts()
    const { record, booted, uuids } = facts
    const trial = trialOf(facts)
    const fallback = fallbackOf(facts)
    const imageOf = (uuid: string | null) => record.images.find((image) => image.uuid === uuid)
    const running = imageOf(facts.bootedUuid)
    // Check that the staged file exists. After a power cut, slots.json may list a staged image that was already moved
    // to active.img.
    const isStaged = (await this.#disk.size(this.#layout.transition)) !== null

    const slot = async (name: 'active' | 'passive'): Promise<SlotStatus['slots'][number]> => {
      const uuid = uuids[name]
      if (uuid === null) {
        // The slot's image file is missing or contains no valid file system.
        const isThere = (await this.#disk.size(this.#layout[name])) !== null
        return { slot: name, digest: null, version: null, state: isThere ? 'bad' : 'empty' }
      }
      const image = imageOf(uuid)
      const isTrial = name === 'active' && trial !== null && uuid === record.armed?.uuid
      const hasFailed = fallback !== null && image?.digest === fallback.from
      // If GRUB fell back to the passive slot, the active slot failed to boot. Report the active slot as bad, so that a
      // later upgrade writes the image again instead of reusing it.
      const wasSkipped =
        booted.slot === 'passive' && assessment.fallbackTriggerOf(booted, facts.assessment) !== undefined
      const isBad = name === 'active' && (hasFailed || wasSkipped)
      const settledState = isBad ? 'bad' : 'good'
      const state = isTrial ? 'trial' : settledState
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
    const isActiveGood = isActiveRunning && uuids.active !== null && !isRolledBack(record, uuids.active)
    const needsCopy = isActiveGood && uuids.passive !== uuids.active
    if (target.path === null && target.ref === null) return this.#stageFormer(target, facts, needsCopy)
    const image = fileOf(target)
    if (await this.#isStaged(record, image.digest)) return
    await this.checkSize(image.digest, image.size)
    await this.#fits(image.path)
    const hasSpareSlot = needsCopy || (booted.slot === 'passive' && uuids.active !== uuids.passive)
    const needsLink = await this.#disk.writable(async () => {
      await this.#clear(record)
      return await this.#planSpace(image.size, needsCopy, hasSpareSlot && this.#ignoresLabel)
    })
    // Run the user's pre-upgrade hooks only now, so that retries of a failing disk space check do not repeat them.
    await this.#stages.before()
    await this.#disk.writable(async () => {
      if (needsLink) await this.#linkRunning(booted)
      else if (needsCopy) await this.#copyRunning(uuids.active ?? '')
      await this.#writeImage(image)
    })
  }

  async checkSize(digest: string, size: number): Promise<void> {
    const slotBytes = ((await this.#disk.capacity(this.#layout.state)) - SPARE_BYTES) / IMAGES_IN_UPGRADE
    // Repeating the upgrade to the running image changes nothing.
    if (size <= slotBytes || (await this.status()).booted.digest === digest) return
    throw new SlotError(
      'MUSTER_E_SLOT_SPACE',
      `the image has ${mebibytes(size)} MiB, but a slot holds only ${Math.floor(slotBytes / 2 ** 20)} MiB, so no room would be left for the next upgrade`,
      'use a smaller image, or reinstall the machines from a disk image with a larger --slot; the installed OS is unchanged',
    )
  }

  /**
   * Throws unless a new image has room. Releases up to 0.8.0 installed images that leave too little, unless the slot
   * that is not running becomes a hard link to the running image.
   * @returns whether that link is needed
   */
  async #planSpace(size: number, needsCopy: boolean, mayLink: boolean): Promise<boolean> {
    const [active, passive] = await this.#sizes()
    // The copy is complete before it replaces the passive image, and only then is the new image written.
    const peak = needsCopy ? Math.max(active, active - passive + size) : size
    const needsLink = mayLink && (await this.#disk.free(this.#layout.state)) < peak + SPARE_BYTES
    const freedByLink = needsCopy ? passive : active
    await this.#checkSpace(needsLink ? size - freedByLink : peak)
    return needsLink
  }

  async #linkRunning({ slot }: BootedSlot): Promise<void> {
    const { active, copy, passive } = this.#layout
    await this.#disk.link(slot === 'active' ? active : passive, copy)
    await this.#disk.move(copy, slot === 'active' ? passive : active)
  }

  /**
   * Stages an image by copying it from a slot instead of downloading it. The image is normally in the passive slot. It
   * is in the active slot if a power cut interrupted an earlier upgrade before GRUB was set to boot the image.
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
        await this.#checkSpace(isInActive ? activeSize : passiveSize + (needsCopy ? activeSize : 0))
        await this.#disk.copy(isInActive ? active : passive, transition)
        await this.#finish({ uuid, digest, version })
      }
      // Keep the running OS image as the fallback by copying it to the passive slot. An interrupted copy leaves the old
      // passive image intact, and the next call repeats the copy.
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
    // This method may be retried after the new image is already in the active slot. The image then needs to be
    // installed again only if it failed to boot and a fresh copy has been staged.
    const isAgain = fallbackOf(facts) !== null && (await this.#isStaged(record, digest))
    const swapped = (isSame || isWaiting) && uuids.active === uuid && !isAgain ? record.armed : null
    const isArmed = grubenv.get(assessment.SAVED_ENTRY) === assessment.ENTRY_ACTIVE
    if (swapped !== null && isSame && (isArmed || !isWaiting)) return
    if (swapped === null && !(await this.#isStaged(record, digest))) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        `no verified image with digest ${digest} is staged on this machine`,
        'stage the image again by repeating the upgrade, and check `dmesg` for disk errors',
      )
    }
    const layout = this.#layout
    await this.#disk.writable(async () => {
      const from = { slot: booted.slot ?? 'unknown', uuid: bootedUuid }
      const armed = { ...(swapped ?? { digest, uuid, bootId: booted.bootId, from }), attempt }
      // Point GRUB away from the active slot until the new image is in place. The slot may still hold a failed image,
      // which GRUB would boot again once the boot counters are reset.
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
        'the passive slot is empty: there is no previous OS image to roll back to',
        'install a working image with `muster upgrade`',
      )
    }
    const { bootId } = booted
    const running = displacedIn(record, bootId)
    const displaced = running === null ? null : { bootId, uuid: running.uuid }
    await this.#disk.writable(async () => {
      // Make the previous image GRUB's default first, so that the rollback takes effect even if the later writes fail.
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
   * Marks a running trial boot as unconfirmed again, because some systems confirm every boot as soon as userspace
   * starts. If the upgrade was interrupted before the new image was in place, clears GRUB's boot counters instead.
   */
  async begin(): Promise<void> {
    const facts = await this.#facts()
    if (trialOf(facts)?.isBooted === true) {
      await this.#assess(facts.assessment, assessment.held())
    } else if (fallbackOf(facts)?.reason === 'never-armed') {
      await this.#assess(facts.assessment, assessment.settled())
    }
  }

  /**
   * Tells GRUB that this boot succeeded. Runs once per boot, before the daemon starts. It does not depend on
   * slots.json, so that corruption of that file cannot make GRUB abandon a working OS.
   * @returns true if the machine booted a fallback slot and should reboot to retry its normal OS
   */
  async cameUp(): Promise<boolean> {
    const { assessment: path, bootError } = this.#layout
    const booted = await this.#booted()
    const env = await this.#env(path)
    const { changes, isAgain } = assessment.afterBoot(booted, env)
    await this.#assess(env, changes)
    const isNormalBoot = booted.slot !== 'recovery' && booted.fell === undefined
    if (isNormalBoot && (await this.#disk.size(bootError)) !== null) {
      await this.#disk.writable(() => this.#disk.remove(bootError))
    }
    // A new grub.cfg has not proved itself if it has booted only a fallback.
    if (booted.isConfigTrial === true && booted.slot === 'active') await this.#configUpdate.accept()
    return isAgain
  }

  /**
   * Copies the running recovery system over the slot that boots next, for `muster boot restore`. The copy is completed
   * and labelled before it is renamed into place.
   */
  async restore(): Promise<'active' | 'passive'> {
    const facts = await this.#facts()
    const { recovery, transition, assessment: path } = this.#layout
    const own = facts.booted.slot === 'recovery' ? await this.#disk.superblock(recovery.image) : null
    if (own === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'this command works only in the recovery system, on a machine installed from a `muster image make` image',
        'to reinstall the system of a running machine, use `muster upgrade`; on Kairos use `kairos-agent upgrade`',
      )
    }
    const { slot: next, once } = nextOf(facts)
    if (once) {
      throw new SlotError(
        'MUSTER_E_SLOT_TRIAL',
        'cannot repair the system while a trial boot or another one-time boot is scheduled',
        'run `reboot` to complete the scheduled boot first; if that boot fails, the machine falls back automatically',
      )
    }
    const slot = next === 'passive' ? next : 'active'
    await this.#disk.writable(async () => {
      await this.#clear(facts.record)
      await this.#checkSpace((await this.#disk.size(recovery.image)) ?? 0)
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
   * Replaces the recovery image with the running image, provided that the running image has passed its trial boot. A
   * power cut always leaves a bootable recovery system, because the copy is completed and labelled before it is renamed
   * into place, and the installer's squashfs is deleted last.
   */
  async renewRecovery(): Promise<boolean> {
    const facts = await this.#facts()
    const { record } = facts
    const image = confirmedImageIn(facts)
    if (image === null || record.recovery === image.digest) return false
    const { active, recovery } = this.#layout
    const isThere = await this.#disk.withRecovery(async () => {
      await this.#disk.remove(recovery.copy)
      const size = (await this.#disk.size(active)) ?? 0
      await this.#checkSpace(size, dirname(recovery.copy))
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

  async renewBootConfig(): Promise<boolean> {
    const image = confirmedImageIn(await this.#facts())
    if (image === null || this.#grubConfig === undefined) return false
    return await this.#configUpdate.schedule(this.#grubConfig, image.digest)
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

  /** Throws unless the partition has `bytes` of free space, plus a margin. */
  async #checkSpace(bytes: number, on = this.#layout.state): Promise<void> {
    const needed = bytes + SPARE_BYTES
    const free = await this.#disk.free(on)
    if (free >= needed) return
    throw new SlotError(
      'MUSTER_E_SLOT_SPACE',
      `${on} has ${Math.floor(free / 2 ** 20)} MiB free, but ${mebibytes(needed)} MiB are needed`,
      'free some space on that partition, or use a smaller image. If the running image fills it, first run `muster rollout rollback`; the installed OS is unchanged',
    )
  }

  /** Copies the running image to the passive slot, so that a fallback boots the last working system. */
  async #copyRunning(uuid: string): Promise<void> {
    const { active, copy, passive } = this.#layout
    await this.#disk.copy(active, copy)
    await this.#disk.seal(copy, { label: LABELS.passive, uuid })
    await this.#disk.move(copy, passive)
  }

  async #writeImage(image: PreparedImage): Promise<void> {
    const { transition } = this.#layout
    const read = await this.#disk.copy(image.path, transition)
    if (read !== image.digest) {
      await this.#disk.remove(transition)
      throw new SlotError(
        'MUSTER_E_SLOT_DIGEST',
        `${image.path} has digest ${read}, not ${image.digest}`,
        'the image is corrupt or is not the expected image: download it again; the installed OS is unchanged',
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
    // Use the recovery image's recorded digest and version, because the recovery partition is usually not mounted.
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

  /** Updates a GRUB environment file. Replacing the file is safe, because GRUB opens it by name at every boot. */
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

/** Returns the running image if the last upgrade installed it and was confirmed, or else null. */
function confirmedImageIn({ record, booted, uuids }: Facts): SlotRecord['images'][number] | null {
  const { ended, armed, images } = record
  if (booted.slot !== 'active' || armed !== null || ended?.how !== 'confirmed') return null
  return images.find(({ uuid, digest }) => uuid === uuids.active && digest === ended.digest) ?? null
}

function fileOf(target: StageTarget): PreparedImage {
  const { path, size } = target
  if (path !== null && size !== null) return { ...target, path, size }
  throw new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    'this machine installs OS upgrades from image files, so it cannot use a `ref:` source, which is only for update tools such as ostree',
    'pass an image file, URL or container image to `muster upgrade` instead',
  )
}

const mebibytes = (bytes: number): number => Math.ceil(bytes / (1024 * 1024))

/** Returns the UUID of the running OS image if an upgrade has replaced its file on disk since boot, or else null. */
function displacedIn({ armed, ended }: SlotRecord, bootId: string): { readonly uuid: string | null } | null {
  if (armed?.bootId === bootId) return armed.from
  return ended?.displaced?.bootId === bootId ? ended.displaced : null
}

/** Returns whether the image belongs to the last upgrade and was rolled back. The image may still be running. */
const isRolledBack = ({ ended }: SlotRecord, uuid: string): boolean =>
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

/**
 * Returns the attempt number of the upgrade that installed the running image, if that upgrade can be rolled back.
 * Returns null otherwise, for example if the passive slot no longer holds the previous image.
 */
function reversibleIn({ record, booted, bootedUuid: running, uuids }: Facts): number | null {
  const { ended, armed } = record
  if (
    ended === null ||
    armed !== null ||
    booted.slot !== 'active' ||
    running !== uuidOfDigest(ended.digest)
  ) {
    return null
  }
  return uuids.passive === null || uuids.passive === running ? null : ended.attempt
}

/** Predicts which slot GRUB boots next. A one-time entry takes precedence, and GRUB clears it when booting it. */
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
