/**
 * Upgrades Kairos through kairos-agent, for unified kernel images (UKI) or when configured (kairos-agent:
 * pkg/action/upgrade.go). The agent moves the running image to the passive slot and the new image to the active slot.
 * It confirms a boot as soon as userspace starts, so muster must roll back an unhealthy system.
 * UKIs use systemd-boot (kairos-agent: pkg/uki/upgrade.go, pkg/action/bootentries.go; systemd: src/boot). A UKI upgrade
 * always moves the active image to the passive slot, even if the active image has failed.
 */

import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { KAIROS_PATHS, toKairosLayout } from './kairos/layout.ts'
import type { FallbackCause, ObservedToolState, SlotTool } from './tool.ts'

const SLOTS_BY_BOOT_MODE: Readonly<Record<string, string>> = {
  active_boot: 'active',
  passive_boot: 'passive',
  recovery_boot: 'recovery',
}
/** The name of a marker file that exists if an upgrade has replaced the active image since the last boot. */
const STAGED_MARKER = 'kairos-staged'
const EFI_MOUNT_POINT = '/efi'
const IMAGES_DIRECTORY = `${EFI_MOUNT_POINT}/EFI/kairos`
const ENTRIES_DIRECTORY = `${EFI_MOUNT_POINT}/loader/entries`
/** Matches the boot entry passive.conf, with or without a boot counter (passive+3.conf in systemd-boot 256). */
const PASSIVE_ENTRY_GLOB = 'passive[.+]*'

export class KairosAgentTool implements SlotTool {
  readonly name = 'kairos-agent'
  readonly traits = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell
  readonly #isUki: boolean

  private constructor(shell: Shell, isUkiBoot: boolean) {
    this.#shell = shell
    this.#isUki = isUkiBoot
  }

  static async start(shell: Shell): Promise<KairosAgentTool> {
    return new KairosAgentTool(shell, isUki((await shell.read('/proc/cmdline')) ?? ''))
  }

  async observe(): Promise<ObservedToolState> {
    const reportedSlot = SLOTS_BY_BOOT_MODE[(await this.#runAgent('state', 'get', 'boot')).trim()] ?? null
    const version = (await this.#runAgent('state', 'get', 'kairos.version')).trim() || null
    const stagedSource = await this.#shell.readMarker(STAGED_MARKER)

    // Staging an upgrade moves the running image from the active slot to the passive slot. kairos-agent keeps reporting
    // `active` as the booted slot, so correct its answer.
    const booted = stagedSource !== null && reportedSlot === 'active' ? 'passive' : reportedSlot
    const slots = ['active', 'passive', 'recovery'].map((slot) => ({
      slot,
      digest: null,
      version: slot === booted ? version : null,
      state: 'unknown' as const,
    }))
    return { booted, next: { slot: 'active', once: stagedSource !== null }, slots }
  }

  prefetch(): Promise<void> {
    return this.#rejectAutoReboot()
  }

  async stage({ path, ref }: StageTarget): Promise<string> {
    const source = ref ?? (path === null ? null : `${await this.#sourceTypeOf(path)}:${path}`)
    if (source === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'kairos-agent requires an image source for an upgrade',
        'for example: oci:REFERENCE',
      )
    }

    const stagedSource = await this.#shell.readMarker(STAGED_MARKER)
    if (stagedSource === source) return 'active'
    if (stagedSource !== null) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        'cannot stage a second OS image before a reboot, because kairos-agent would overwrite the fallback copy of the running OS',
        'check that the other servers are healthy, then reboot this machine, which keeps its current OS version and allows staging again',
      )
    }

    await this.#rejectAutoReboot()
    if (this.#isUki && (await this.observe()).booted === 'passive') await this.#preservePassiveImage()
    await this.#runAgent('upgrade', '--source', source)
    await this.#shell.writeMarker(STAGED_MARKER, source)
    return 'active'
  }

  /** Returns the path of the active image, a single file that contains the root file system. */
  async rootOf(): Promise<string> {
    return this.#isUki ? `${IMAGES_DIRECTORY}/active.efi` : toKairosLayout(KAIROS_PATHS).active
  }

  async arm(): Promise<void> {
    // Make the active slot the boot loader's default again, in case an earlier rollback selected the passive slot.
    if (this.#isUki) await this.#run('bootctl', 'set-default', '')
    else await this.#runAgent('grubedit', 'set', 'saved_entry=cos')
    await this.#runAgent('bootentry', '--select', 'cos')
  }

  async confirm(): Promise<void> {
    // There is nothing to do, because Kairos marks every boot as successful as soon as userspace starts.
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    if (this.#isUki) {
      const exhaustedEntry = (await this.#listDirectory(ENTRIES_DIRECTORY)).find((entry) =>
        /^active\+0/.test(entry),
      )
      return exhaustedEntry === undefined
        ? null
        : {
            reason: 'died',
            evidence: `systemd-boot used up the boot attempts of the image: ${exhaustedEntry}`,
          }
    }

    const failureMarker = await this.#shell.read('/run/cos/upgrade_failure')
    return failureMarker === null
      ? null
      : { reason: 'died', evidence: 'GRUB booted the passive slot: the trial did not reach userspace' }
  }

  /** Selects the passive slot. The default entry is changed too, because `bootentry` applies to only one boot. */
  async rollback(): Promise<void> {
    if (this.#isUki) await this.#run('bootctl', 'set-default', PASSIVE_ENTRY_GLOB)
    else await this.#runAgent('grubedit', 'set', 'saved_entry=fallback')
    await this.#runAgent('bootentry', '--select', 'fallback')
  }

  async #sourceTypeOf(path: string): Promise<'ocifile' | 'file'> {
    // A tar archive has the magic string `ustar` at offset 257 (tar.h: TMAGIC).
    const { stdout } = await this.#shell.run('sh', ['-c', 'head -c 262 "$0" | tail -c 5', path])
    return stdout === 'ustar' ? 'ocifile' : 'file'
  }

  /** Throws if the cloud-config reboots after upgrades, which no flag overrides (kairos-agent: hooks/lifecycle.go). */
  async #rejectAutoReboot(): Promise<void> {
    for (const key of ['reboot', 'poweroff']) {
      if ((await this.#runAgent('config', 'get', `upgrade.${key}`)).trim() !== 'true') continue
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        `the cloud-config has \`upgrade: {${key}: true}\`: kairos-agent would reboot or power off this machine as soon as the image is staged`,
        'remove that setting from the files in /oem and /usr/local/cloud-config: muster reboots this machine during its rollout step',
      )
    }
  }

  /**
   * Copies the working passive image over the failed active image before an upgrade. kairos-agent's upgrade moves the
   * active image to the passive slot, which would otherwise destroy the only working image. During the copy, the
   * passive slot is the boot default. The boot counters of the active entries are removed, because the upgrade would
   * carry them over to the passive entries.
   */
  async #preservePassiveImage(): Promise<void> {
    await this.#run('bootctl', 'set-default', PASSIVE_ENTRY_GLOB)
    await this.#run('mount', '-o', 'remount,rw', EFI_MOUNT_POINT)

    try {
      for (const image of await this.#listDirectory(IMAGES_DIRECTORY)) {
        if (!/^passive.*\.efi$/.test(image)) continue
        await this.#run(
          'cp',
          `${IMAGES_DIRECTORY}/${image}`,
          `${IMAGES_DIRECTORY}/${image.replace('passive', 'active')}`,
        )
      }
      await this.#run('sync')

      for (const entry of await this.#listDirectory(ENTRIES_DIRECTORY)) {
        const name = /^(active.*)\+[\d-]+\.conf$/.exec(entry)?.[1]
        if (name !== undefined) {
          await this.#run('mv', `${ENTRIES_DIRECTORY}/${entry}`, `${ENTRIES_DIRECTORY}/${name}.conf`)
        }
      }
    } finally {
      await this.#run('mount', '-o', 'remount,ro', EFI_MOUNT_POINT)
    }
  }

  async #listDirectory(directory: string): Promise<string[]> {
    return (await this.#run('ls', directory)).split('\n')
  }

  #runAgent(...args: readonly string[]): Promise<string> {
    return this.#run('kairos-agent', ...args)
  }

  #run(program: string, ...args: readonly string[]): Promise<string> {
    return runOrThrow(this.#shell, program, args, { timeoutMs: STAGE_TIMEOUT_MS })
  }
}

export const isUki = (commandLine: string): boolean => /(^|\s)rd\.immucore\.uki(\s|=|$)/.test(commandLine)
