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
import { refuseOnTrial, upgradeToConfirm, upgradeToRollBack } from '../trial-checks.ts'
import * as assessment from './boot-counting.ts'
import type { BootedSlot } from './booted-slot.ts'
import { type BootState, diagnoseFallback } from './fallback.ts'
import { GrubConfigUpdate } from './grub-config-update.ts'
import { changeEnvBlock, formatEnvBlock, type GrubEnv, parseEnvBlock } from './grub-env.ts'
import { type KairosLayout, type KairosSlot, SLOT_LABELS } from './layout.ts'
import { formatRecord, parseRecord, type SlotRecord, withImage } from './record.ts'
import type { SlotDisk } from './slot-disk.ts'
import { type KairosStages, NO_STAGES } from './stages.ts'
import { uuidOfDigest } from './superblock.ts'

export interface KairosEngineOptions {
  readonly layout: KairosLayout
  readonly disk: SlotDisk
  booted(): Promise<BootedSlot>
  /** Checks that this machine's boot loader can boot the OS image at this path, and throws a SlotError if not. */
  checkBootable?(image: string): Promise<void>
  /** Whether the running image's initrd finds its root by file name, so that it boots from any slot without a new label. */
  readonly ignoresLabel?: boolean
  readonly stages?: KairosStages
  /** The text that replaces an older grub.cfg after an upgrade. Without it, the installed file stays. */
  readonly grubConfig?: string
}

const FREE_SPACE_MARGIN_BYTES = 4 * 1024 * 1024
/** During an upgrade, the state partition holds the running image, its copy, and the new image. */
const IMAGES_IN_UPGRADE = 3

interface SlotState extends BootState {
  readonly uuids: Readonly<Record<'active' | 'passive', string | null>>
}

export class KairosEngine implements SlotEngine {
  readonly traits = NO_TRAITS
  readonly #layout: KairosLayout
  readonly #disk: SlotDisk
  readonly #readBootedSlot: () => Promise<BootedSlot>
  readonly #checkBootable: (image: string) => Promise<void>
  readonly #ignoresLabel: boolean
  readonly #stages: KairosStages
  readonly #grubConfig: string | undefined
  readonly #configUpdate: GrubConfigUpdate

  constructor({
    layout,
    disk,
    booted,
    checkBootable,
    ignoresLabel = false,
    stages,
    grubConfig,
  }: KairosEngineOptions) {
    this.#layout = layout
    this.#disk = disk
    this.#readBootedSlot = booted
    this.#checkBootable = checkBootable ?? (async () => undefined)
    this.#ignoresLabel = ignoresLabel
    this.#stages = stages ?? NO_STAGES
    this.#grubConfig = grubConfig
    this.#configUpdate = new GrubConfigUpdate(disk, layout.state)
  }

  async status(): Promise<SlotStatus> {
    const state = await this.#readState()
    const { record, booted, uuids } = state
    const trial = computeTrial(state)
    const fallback = diagnoseFallback(state)

    const imageOf = (uuid: string | null) => record.images.find((image) => image.uuid === uuid)
    const runningImage = imageOf(state.bootedUuid)
    // Check that the staged file exists. After a power cut, slots.json may list a staged image that was already moved
    // to active.img.
    const isStaged = (await this.#disk.size(this.#layout.transition)) !== null

    const describeSlot = async (name: 'active' | 'passive'): Promise<SlotStatus['slots'][number]> => {
      const uuid = uuids[name]
      if (uuid === null) {
        // The slot's image file is missing or contains no valid file system.
        const fileExists = (await this.#disk.size(this.#layout[name])) !== null
        return { slot: name, digest: null, version: null, state: fileExists ? 'bad' : 'empty' }
      }

      const image = imageOf(uuid)
      const isTrial = name === 'active' && trial !== null && uuid === record.armed?.uuid
      const hasFailed = fallback !== null && image?.digest === fallback.from

      // If GRUB fell back to the passive slot, the active slot failed to boot. Report the active slot as bad, so that a
      // later upgrade writes the image again instead of reusing it.
      const wasSkipped =
        booted.slot === 'passive' && assessment.findFallbackTrigger(booted, state.assessment) !== undefined
      const isBad = name === 'active' && (hasFailed || wasSkipped)
      const settledState = isBad ? 'bad' : 'good'
      const slotState = isTrial ? 'trial' : settledState
      return { slot: name, digest: image?.digest ?? null, version: image?.version ?? null, state: slotState }
    }

    return {
      booted: {
        slot: booted.slot,
        digest: runningImage?.digest ?? null,
        version: runningImage?.version ?? null,
      },
      next: computeNextBoot(state),
      slots: [
        await describeSlot('active'),
        await describeSlot('passive'),
        await this.#recoverySlotStatus(record),
      ],
      bootId: booted.bootId,
      staged: record.staged !== null && isStaged ? { digest: record.staged.digest } : null,
      trial,
      fallback,
      reversible: findReversibleLockId(state),
    }
  }

  async stage(target: StageTarget): Promise<void> {
    const state = await this.#readState()
    const { record, uuids, booted } = state
    refuseOnTrial(computeTrial(state))

    // The active image becomes the new fallback only if it is running and has not been rolled back.
    const isActiveRunning = booted.slot === 'active' && findDisplacedImage(record, booted.bootId) === null
    const isActiveGood = isActiveRunning && uuids.active !== null && !isRolledBack(record, uuids.active)
    const needsCopy = isActiveGood && uuids.passive !== uuids.active

    if (target.path === null && target.ref === null) return this.#stageFromSlot(target, state, needsCopy)
    const image = requireImageFile(target)
    if (await this.#isStaged(record, image.digest)) return

    await this.checkSize(image.digest, image.size)
    await this.#checkBootable(image.path)

    // The slot that is not running is spare if it holds another image that the upgrade would replace anyway.
    const hasSpareSlot = needsCopy || (booted.slot === 'passive' && uuids.active !== uuids.passive)
    const needsLink = await this.#disk.writable(async () => {
      await this.#discardStaged(record)
      return await this.#planSpace(image.size, needsCopy, hasSpareSlot && this.#ignoresLabel)
    })

    // Run the user's pre-upgrade hooks only now, so that retries of a failing disk space check do not repeat them.
    await this.#stages.runBefore()
    await this.#disk.writable(async () => {
      if (needsLink) await this.#linkRunning(booted)
      else if (needsCopy) await this.#copyRunning(uuids.active ?? '')
      await this.#writeImage(image)
    })
  }

  async checkSize(digest: string, size: number): Promise<void> {
    const slotBytes =
      ((await this.#disk.capacity(this.#layout.state)) - FREE_SPACE_MARGIN_BYTES) / IMAGES_IN_UPGRADE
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
    const [active, passive] = await this.#slotSizes()

    // The copy is complete before it replaces the passive image, and only then is the new image written.
    const peakBytes = needsCopy ? Math.max(active, active - passive + size) : size

    const needsLink =
      mayLink && (await this.#disk.freeBytes(this.#layout.state)) < peakBytes + FREE_SPACE_MARGIN_BYTES
    const freedByLink = needsCopy ? passive : active
    await this.#checkSpace(needsLink ? size - freedByLink : peakBytes)
    return needsLink
  }

  async #linkRunning({ slot }: BootedSlot): Promise<void> {
    const { active, temporaryCopy, passive } = this.#layout
    await this.#disk.link(slot === 'active' ? active : passive, temporaryCopy)
    await this.#disk.move(temporaryCopy, slot === 'active' ? passive : active)
  }

  /**
   * Stages an image by copying it from a slot instead of downloading it. The image is normally in the passive slot. It
   * is in the active slot if a power cut interrupted an earlier upgrade before GRUB was set to boot the image.
   */
  async #stageFromSlot(
    { digest, version }: StageTarget,
    { record, uuids, booted }: SlotState,
    needsCopy: boolean,
  ): Promise<void> {
    const { active, passive, transition } = this.#layout
    const uuid = uuidOfDigest(digest)
    const isStaged = await this.#isStaged(record, digest)
    const isInActive = booted.slot === 'passive' && uuids.active === uuid
    if (!isStaged && !isInActive && uuids.passive !== uuid) throw notInAnySlot(digest)

    await this.#disk.writable(async () => {
      if (!isStaged) {
        await this.#discardStaged(record)
        const [activeSize, passiveSize] = await this.#slotSizes()
        await this.#checkSpace(isInActive ? activeSize : passiveSize + (needsCopy ? activeSize : 0))
        await this.#disk.copy(isInActive ? active : passive, transition)
        await this.#sealAndRecord({ uuid, digest, version })
      }

      // Keep the running OS image as the fallback by copying it to the passive slot. An interrupted copy leaves the old
      // passive image intact, and the next call repeats the copy.
      if (needsCopy) await this.#copyRunning(uuids.active ?? '')
    })
  }

  async #discardStaged(record: SlotRecord): Promise<void> {
    if (record.staged !== null) await this.#writeRecord({ ...record, staged: null })
    await this.#disk.remove(this.#layout.transition)
    await this.#disk.remove(this.#layout.temporaryCopy)
  }

  /** Returns the sizes of the active and the passive image in bytes. A missing image has size 0. */
  async #slotSizes(): Promise<readonly [number, number]> {
    const { active, passive } = this.#layout
    return [(await this.#disk.size(active)) ?? 0, (await this.#disk.size(passive)) ?? 0]
  }

  async stagedRoot(): Promise<StagedRoot> {
    return { path: this.#layout.transition, tool: null }
  }

  async arm({ attempt, digest }: TrialBoot): Promise<void> {
    const state = await this.#readState()
    const { record, booted, uuids, bootedUuid, grubenv } = state
    const uuid = uuidOfDigest(digest)

    const isSameAttempt = record.armed?.attempt === attempt
    const isAwaitingReboot = record.armed?.uuid === uuid && record.armed.bootId === booted.bootId
    // This method may be retried after the new image is already in the active slot. The image then needs to be
    // installed again only if it failed to boot and a fresh copy has been staged.
    const shouldRetry = diagnoseFallback(state) !== null && (await this.#isStaged(record, digest))
    const installedTrial =
      (isSameAttempt || isAwaitingReboot) && uuids.active === uuid && !shouldRetry ? record.armed : null

    // Nothing is left to do if this attempt has already made the image GRUB's default, or has rebooted since.
    const isArmed = grubenv.get(assessment.SAVED_ENTRY) === assessment.ENTRY_ACTIVE
    if (installedTrial !== null && isSameAttempt && (isArmed || !isAwaitingReboot)) return

    if (installedTrial === null && !(await this.#isStaged(record, digest))) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        `no verified image with digest ${digest} is staged on this machine`,
        'stage the image again by repeating the upgrade, and check `dmesg` for disk errors',
      )
    }

    const layout = this.#layout
    await this.#disk.writable(async () => {
      const from = { slot: booted.slot ?? 'unknown', uuid: bootedUuid }
      const armed = { ...(installedTrial ?? { digest, uuid, bootId: booted.bootId, from }), attempt }

      // Point GRUB away from the active slot until the new image is in place. The slot may still hold a failed image,
      // which GRUB would boot again once the boot counters are reset.
      const fallbackEntry = booted.slot === 'recovery' ? assessment.ENTRY_RECOVERY : assessment.ENTRY_PASSIVE
      if (installedTrial === null) await this.#setDefaultEntry(fallbackEntry)

      await this.#writeRecord({ ...record, armed })
      await this.#updateEnv(layout.assessment, assessment.armedVariables())
      if (installedTrial === null) await this.#disk.move(layout.transition, layout.active)
      await this.#setDefaultEntry(assessment.ENTRY_ACTIVE)
      await this.#writeRecord({ ...record, armed, ended: null, staged: null })
    })

    if (installedTrial === null) await this.#stages.runAfter()
  }

  async confirm(attempt: number): Promise<void> {
    const state = await this.#readState()
    const { record } = state
    const armed = upgradeToConfirm(record, computeTrial(state), attempt)
    if (armed === null) return

    const { digest } = armed
    await this.#disk.writable(async () => {
      await this.#updateEnv(this.#layout.assessment, assessment.clearedTrialVariables())
      await this.#writeRecord({
        ...record,
        armed: null,
        ended: { attempt, digest, how: 'confirmed', reason: null, displaced: null },
      })
    })
  }

  async rollback(attempt: number, reason: string): Promise<void> {
    const { record, uuids, booted } = await this.#readState()
    const lastUpgrade = upgradeToRollBack(record, attempt)
    if (lastUpgrade === null) return
    const { digest } = lastUpgrade

    if (uuids.passive === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'the passive slot is empty: there is no previous OS image to roll back to',
        'install a working image with `muster upgrade`',
      )
    }

    const { bootId } = booted
    const displacedImage = findDisplacedImage(record, bootId)
    const displaced = displacedImage === null ? null : { bootId, uuid: displacedImage.uuid }
    await this.#disk.writable(async () => {
      // Make the previous image GRUB's default first, so that the rollback takes effect even if the later writes fail.
      await this.#setDefaultEntry(assessment.ENTRY_PASSIVE)
      await this.#updateEnv(this.#layout.assessment, assessment.clearedTrialVariables())
      await this.#writeRecord({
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
    const state = await this.#readState()
    if (computeTrial(state)?.isBooted === true) {
      await this.#updateAssessment(state.assessment, assessment.onTrialVariables())
    } else if (diagnoseFallback(state)?.reason === 'never-armed') {
      await this.#updateAssessment(state.assessment, assessment.clearedTrialVariables())
    }
  }

  /**
   * Tells GRUB that this boot succeeded. Runs once per boot, before the daemon starts. It does not depend on
   * slots.json, so that corruption of that file cannot make GRUB abandon a working OS.
   * @returns true if the machine booted a fallback slot and should reboot to retry its normal OS
   */
  async cameUp(): Promise<boolean> {
    const { assessment: path, bootError } = this.#layout
    const booted = await this.#readBootedSlot()
    const env = await this.#readEnv(path)
    const { changes, shouldReboot } = assessment.decideAfterBoot(booted, env)
    await this.#updateAssessment(env, changes)

    const isNormalBoot = booted.slot !== 'recovery' && booted.fallbackTrigger === undefined
    if (isNormalBoot && (await this.#disk.size(bootError)) !== null) {
      await this.#disk.writable(() => this.#disk.remove(bootError))
    }

    // A new grub.cfg has not proved itself if it has booted only a fallback.
    if (booted.isConfigTrial === true && booted.slot === 'active') await this.#configUpdate.accept()
    return shouldReboot
  }

  /**
   * Copies the running recovery system over the slot that boots next, for `muster boot restore`. The copy is completed
   * and labelled before it is renamed into place.
   */
  async restore(): Promise<'active' | 'passive'> {
    const state = await this.#readState()
    const { recovery, transition, assessment: path } = this.#layout
    const recoverySuperblock =
      state.booted.slot === 'recovery' ? await this.#disk.superblock(recovery.image) : null
    if (recoverySuperblock === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'this command works only in the recovery system, on a machine installed from a `muster image make` image',
        'to reinstall the system of a running machine, use `muster upgrade`; on Kairos use `kairos-agent upgrade`',
      )
    }

    const { slot: nextSlot, once } = computeNextBoot(state)
    if (once) {
      throw new SlotError(
        'MUSTER_E_SLOT_TRIAL',
        'cannot repair the system while a trial boot or another one-time boot is scheduled',
        'run `reboot` to complete the scheduled boot first; if that boot fails, the machine falls back automatically',
      )
    }

    const slot = nextSlot === 'passive' ? nextSlot : 'active'
    await this.#disk.writable(async () => {
      await this.#discardStaged(state.record)
      await this.#checkSpace((await this.#disk.size(recovery.image)) ?? 0)
      await this.#disk.copy(recovery.image, transition)
      await this.#disk.seal(transition, { label: SLOT_LABELS[slot], uuid: recoverySuperblock.uuid })
      await this.#disk.move(transition, this.#layout[slot])
      await this.#updateEnv(path, assessment.clearedBootCounters())
    })
    return slot
  }

  async #updateAssessment(env: GrubEnv, changes: Readonly<Record<string, string | null>>): Promise<void> {
    if (Object.entries(changes).every(([name, value]) => (env.get(name) ?? null) === value)) return
    await this.#disk.writable(() => this.#updateEnv(this.#layout.assessment, changes))
  }

  /**
   * Replaces the recovery image with the running image, provided that the running image has passed its trial boot. A
   * power cut always leaves a bootable recovery system, because the copy is completed and labelled before it is renamed
   * into place, and the installer's squashfs is deleted last.
   */
  async renewRecovery(): Promise<boolean> {
    const state = await this.#readState()
    const { record } = state
    const image = findConfirmedImage(state)
    if (image === null || record.recovery === image.digest) return false

    const { active, recovery } = this.#layout
    const isRenewed = await this.#disk.withRecovery(async () => {
      await this.#disk.remove(recovery.temporaryCopy)
      const size = (await this.#disk.size(active)) ?? 0
      await this.#checkSpace(size, dirname(recovery.temporaryCopy))
      await this.#disk.copy(active, recovery.temporaryCopy)
      await this.#disk.seal(recovery.temporaryCopy, { label: SLOT_LABELS.recovery, uuid: image.uuid })
      await this.#disk.move(recovery.temporaryCopy, recovery.image)
      await this.#disk.remove(recovery.squashed)
      return true
    })

    if (isRenewed === null) return false
    await this.#disk.writable(() => this.#writeRecord({ ...record, recovery: image.digest }))
    return true
  }

  async renewBootConfig(): Promise<boolean> {
    const image = findConfirmedImage(await this.#readState())
    if (image === null || this.#grubConfig === undefined) return false
    return await this.#configUpdate.schedule(this.#grubConfig, image.digest)
  }

  async #readState(): Promise<SlotState> {
    const layout = this.#layout
    const record = parseRecord(layout.record, await this.#disk.read(layout.record))
    const booted = await this.#readBootedSlot()
    const active = await this.#disk.superblock(layout.active)
    const passive = await this.#disk.superblock(layout.passive)
    const uuids = { active: active?.uuid ?? null, passive: passive?.uuid ?? null }

    return {
      record,
      booted,
      uuids,
      activeUuid: uuids.active,
      bootedUuid: bootedUuid(record, booted, uuids),
      assessment: await this.#readEnv(layout.assessment),
      grubenv: await this.#readEnv(layout.grubenv),
    }
  }

  async #isStaged(record: SlotRecord, digest: string): Promise<boolean> {
    if (record.staged?.digest !== digest) return false
    if ((await this.#disk.size(this.#layout.transition)) === null) return false
    return (await this.#disk.digest(this.#layout.transition)) === record.staged.sealed
  }

  /** Throws unless the partition has `bytes` of free space, plus a margin. */
  async #checkSpace(bytes: number, mountPoint = this.#layout.state): Promise<void> {
    const neededBytes = bytes + FREE_SPACE_MARGIN_BYTES
    const availableBytes = await this.#disk.freeBytes(mountPoint)

    if (availableBytes >= neededBytes) return
    throw new SlotError(
      'MUSTER_E_SLOT_SPACE',
      `${mountPoint} has ${Math.floor(availableBytes / 2 ** 20)} MiB free, but ${mebibytes(neededBytes)} MiB are needed`,
      'free some space on that partition, or use a smaller image. If the running image fills it, first run `muster rollout rollback`; the installed OS is unchanged',
    )
  }

  /** Copies the running image to the passive slot, so that a fallback boots the last working system. */
  async #copyRunning(uuid: string): Promise<void> {
    const { active, temporaryCopy, passive } = this.#layout
    await this.#disk.copy(active, temporaryCopy)
    await this.#disk.seal(temporaryCopy, { label: SLOT_LABELS.passive, uuid })
    await this.#disk.move(temporaryCopy, passive)
  }

  async #writeImage(image: PreparedImage): Promise<void> {
    const { transition } = this.#layout
    const copiedDigest = await this.#disk.copy(image.path, transition)
    if (copiedDigest !== image.digest) {
      await this.#disk.remove(transition)
      throw new SlotError(
        'MUSTER_E_SLOT_DIGEST',
        `${image.path} has digest ${copiedDigest}, not ${image.digest}`,
        'the image is corrupt or is not the expected image: download it again; the installed OS is unchanged',
      )
    }

    await this.#stages.runInside(transition)
    const { digest, version } = image
    await this.#sealAndRecord({ uuid: uuidOfDigest(digest), digest, version })
  }

  async #sealAndRecord(image: SlotRecord['images'][number]): Promise<void> {
    const { transition, record: path } = this.#layout
    const { uuid, digest } = image
    await this.#disk.seal(transition, { label: SLOT_LABELS.active, uuid })
    const sealed = await this.#disk.digest(transition)

    const record = parseRecord(path, await this.#disk.read(path))
    await this.#writeRecord({ ...record, ...withImage(record, image), staged: { digest, uuid, sealed } })
  }

  async #recoverySlotStatus({ recovery, images }: SlotRecord): Promise<SlotStatus['slots'][number]> {
    const image = images.find(({ digest }) => digest === recovery)
    // Use the recovery image's recorded digest and version, because the recovery partition is usually not mounted.
    if (image !== undefined) {
      return { slot: 'recovery', digest: image.digest, version: image.version, state: 'good' }
    }

    const { image: recoveryImage, squashed } = this.#layout.recovery
    const sizes = [await this.#disk.size(recoveryImage), await this.#disk.size(squashed)]
    const fileExists = sizes.some((size) => size !== null)
    return { slot: 'recovery', digest: null, version: null, state: fileExists ? 'unknown' : 'empty' }
  }

  async #readEnv(path: string): Promise<GrubEnv> {
    return parseEnvBlock((await this.#disk.read(path)) ?? new Uint8Array())
  }

  /** Updates a GRUB environment file. Replacing the file is safe, because GRUB opens it by name at every boot. */
  async #updateEnv(path: string, changes: Readonly<Record<string, string | null>>): Promise<void> {
    const currentBlock = (await this.#disk.read(path)) ?? formatEnvBlock(new Map())
    await this.#disk.write(path, changeEnvBlock(currentBlock, changes))
  }

  #setDefaultEntry(entry: string): Promise<void> {
    return this.#updateEnv(this.#layout.grubenv, {
      [assessment.SAVED_ENTRY]: entry,
      [assessment.NEXT_ENTRY]: null,
    })
  }

  #writeRecord(record: SlotRecord): Promise<void> {
    return this.#disk.write(this.#layout.record, formatRecord(record))
  }
}

/** Returns the running image if the last upgrade installed it and was confirmed, or else null. */
function findConfirmedImage({ record, booted, uuids }: SlotState): SlotRecord['images'][number] | null {
  const { ended, armed, images } = record
  if (booted.slot !== 'active' || armed !== null || ended?.how !== 'confirmed') return null
  return images.find(({ uuid, digest }) => uuid === uuids.active && digest === ended.digest) ?? null
}

function requireImageFile(target: StageTarget): PreparedImage {
  const { path, size } = target
  if (path !== null && size !== null) return { ...target, path, size }
  throw new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    'this machine installs OS upgrades from image files, so it cannot use a `ref:` source, which is only for update tools such as ostree',
    'pass an image file, URL or container image to `muster upgrade` instead',
  )
}

const mebibytes = (bytes: number): number => Math.ceil(bytes / (1024 * 1024))

/** Identifies the running OS image if an upgrade has replaced its file on disk since boot. Otherwise returns null. */
function findDisplacedImage(
  { armed, ended }: SlotRecord,
  bootId: string,
): { readonly uuid: string | null } | null {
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
  const displaced = findDisplacedImage(record, bootId)
  if (displaced !== null) return displaced.uuid
  return slot === 'active' || slot === 'passive' ? uuids[slot] : null
}

/** Returns the trial boot that is scheduled or running, or null if there is none or the machine has fallen back. */
function computeTrial({
  record,
  booted,
  bootedUuid: runningUuid,
  assessment: env,
  uuids,
}: SlotState): SlotStatus['trial'] {
  const { armed } = record
  if (armed === null) return null

  const buildTrial = (isBooted: boolean): SlotStatus['trial'] => ({
    attempt: armed.attempt,
    digest: armed.digest,
    triesLeft: assessment.triesLeft(env, isBooted),
    isBooted,
  })

  if (armed.bootId === booted.bootId) return uuids.active === armed.uuid ? buildTrial(false) : null
  return runningUuid === armed.uuid && booted.slot === 'active' ? buildTrial(true) : null
}

/**
 * Returns the ID (`attempt`) of the rollout step that installed the running image, if it can be rolled back.
 * Returns null otherwise, for example if the passive slot no longer holds the previous image.
 */
function findReversibleLockId({ record, booted, bootedUuid: runningUuid, uuids }: SlotState): number | null {
  const { ended, armed } = record
  if (
    ended === null ||
    armed !== null ||
    booted.slot !== 'active' ||
    runningUuid !== uuidOfDigest(ended.digest)
  ) {
    return null
  }
  return uuids.passive === null || uuids.passive === runningUuid ? null : ended.attempt
}

/** Predicts which slot GRUB boots next. A one-time entry takes precedence, and GRUB clears it when booting it. */
function computeNextBoot({ grubenv, assessment: env, record, uuids }: SlotState): SlotStatus['next'] {
  const oneTimeEntry = grubenv.get(assessment.NEXT_ENTRY)
  const entry =
    oneTimeEntry === undefined || oneTimeEntry === '' ? grubenv.get(assessment.SAVED_ENTRY) : oneTimeEntry

  const slotsByEntry: Readonly<Record<string, KairosSlot>> = {
    [assessment.ENTRY_ACTIVE]: 'active',
    [assessment.ENTRY_PASSIVE]: 'passive',
    [assessment.ENTRY_RECOVERY]: 'recovery',
  }
  const slot = entry === undefined || entry === '' ? 'active' : (slotsByEntry[entry] ?? null)

  const isTrial = slot === 'active' && record.armed !== null && uuids.active === record.armed.uuid
  const isOutOfTries = isTrial && assessment.triesLeft(env) === 0
  return {
    slot: isOutOfTries ? 'passive' : slot,
    once: (oneTimeEntry !== undefined && oneTimeEntry !== '') || (isTrial && !isOutOfTries),
  }
}
