/**
 * kairos-agent, for UEFI images (UKI), and for owners who want it to do upgrades (kairos-agent:
 * pkg/action/upgrade.go). It moves the running image to passive and the new one to active, and confirms as
 * soon as userspace starts, so muster must roll back an unhealthy system.
 * systemd-boot starts UEFI images (kairos-agent: pkg/uki/upgrade.go, pkg/action/bootentries.go; systemd:
 * src/boot). There an upgrade moves active to passive even while passive runs, although active is what
 * failed.
 */

import { runOrThrow, type Shell, STAGE_MS } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { KAIROS_PATHS, layoutOf } from './kairos/layout.ts'
import type { FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const MODES: Readonly<Record<string, string>> = {
  active_boot: 'active',
  passive_boot: 'passive',
  recovery_boot: 'recovery',
}
/** Set in the boot in which an upgrade replaced active. */
const STAGED = 'kairos-staged'
const EFI = '/efi'
const IMAGES = `${EFI}/EFI/kairos`
const ENTRIES = `${EFI}/loader/entries`
/** Matches passive.conf, and passive+3.conf of systemd-boot 256, but no entry with another command line. */
const PASSIVE = 'passive[.+]*'

export class KairosAgentTool implements SlotTool {
  readonly name = 'kairos-agent'
  readonly declares = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell
  readonly #isUki: boolean

  private constructor(shell: Shell, isUkiBoot: boolean) {
    this.#shell = shell
    this.#isUki = isUkiBoot
  }

  static async start(shell: Shell): Promise<KairosAgentTool> {
    return new KairosAgentTool(shell, isUki((await shell.read('/proc/cmdline')) ?? ''))
  }

  async facts(): Promise<ToolFacts> {
    const mode = MODES[(await this.#agent('state', 'get', 'boot')).trim()] ?? null
    const version = (await this.#agent('state', 'get', 'kairos.version')).trim() || null
    const staged = await this.#shell.noted(STAGED)
    // The upgrade has moved the running image to passive, unless it was there already.
    const booted = staged !== null && mode === 'active' ? 'passive' : mode
    const slots = ['active', 'passive', 'recovery'].map((slot) => ({
      slot,
      digest: null,
      version: slot === booted ? version : null,
      state: 'unknown' as const,
    }))
    return { booted, next: { slot: 'active', once: staged !== null }, slots }
  }

  prefetch(): Promise<void> {
    return this.#refuseSudden()
  }

  async stage({ path, ref }: StageTarget): Promise<string> {
    const source = ref ?? (path === null ? null : `${await this.#kindOf(path)}:${path}`)
    if (source === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'kairos-agent needs a source',
        'give one: oci:REFERENCE',
      )
    }
    const before = await this.#shell.noted(STAGED)
    if (before === source) return 'active'
    if (before !== null) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        'another image was already staged since the last boot: kairos-agent would overwrite its copy of the running system',
        'reboot this machine while the other servers are healthy: it boots the system that it runs now',
      )
    }
    await this.#refuseSudden()
    if (this.#isUki && (await this.facts()).booted === 'passive') await this.#keepPassive()
    await this.#agent('upgrade', '--source', source)
    await this.#shell.note(STAGED, source)
    return 'active'
  }

  /** One file, with the root packed inside. */
  async rootOf(): Promise<string> {
    return this.#isUki ? `${IMAGES}/active.efi` : layoutOf(KAIROS_PATHS).active
  }

  async arm(): Promise<void> {
    // A rollback changed the default entry, which would boot before the new image.
    if (this.#isUki) await this.#run('bootctl', 'set-default', '')
    else await this.#agent('grubedit', 'set', 'saved_entry=cos')
    await this.#agent('bootentry', '--select', 'cos')
  }

  async confirm(): Promise<void> {
    // Kairos' boot stage has done it.
  }

  async why(): Promise<FallbackCause | null> {
    if (this.#isUki) {
      const spent = (await this.#list(ENTRIES)).find((entry) => /^active\+0/.test(entry))
      return spent === undefined
        ? null
        : { reason: 'died', evidence: `systemd-boot gave it up after its tries: ${spent}` }
    }
    const failed = await this.#shell.read('/run/cos/upgrade_failure')
    return failed === null
      ? null
      : { reason: 'died', evidence: 'GRUB booted the passive slot: the trial did not reach userspace' }
  }

  /** `bootentry` lasts for one boot; the saved entry, or the default, is permanent. */
  async rollback(): Promise<void> {
    if (this.#isUki) await this.#run('bootctl', 'set-default', PASSIVE)
    else await this.#agent('grubedit', 'set', 'saved_entry=fallback')
    await this.#agent('bootentry', '--select', 'fallback')
  }

  async #kindOf(path: string): Promise<'ocifile' | 'file'> {
    // Offset of the magic in tar archives (tar.h: TMAGIC).
    const { stdout } = await this.#shell.run('sh', ['-c', 'head -c 262 "$0" | tail -c 5', path])
    return stdout === 'ustar' ? 'ocifile' : 'file'
  }

  /** No flag overrides a cloud-config that reboots after upgrades (kairos-agent: hooks/lifecycle.go). */
  async #refuseSudden(): Promise<void> {
    for (const key of ['reboot', 'poweroff']) {
      if ((await this.#agent('config', 'get', `upgrade.${key}`)).trim() !== 'true') continue
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        `the cloud-config has \`upgrade: {${key}: true}\`: kairos-agent would take this machine down while the image is staged`,
        'remove that from the files in /oem and /usr/local/cloud-config: muster reboots this machine when its turn comes',
      )
    }
  }

  /**
   * The agent will move active to passive; until then passive is the default. Entries' names have counters of
   * failed boots, which would move along.
   */
  async #keepPassive(): Promise<void> {
    await this.#run('bootctl', 'set-default', PASSIVE)
    await this.#run('mount', '-o', 'remount,rw', EFI)
    try {
      for (const image of await this.#list(IMAGES)) {
        if (!/^passive.*\.efi$/.test(image)) continue
        await this.#run('cp', `${IMAGES}/${image}`, `${IMAGES}/${image.replace('passive', 'active')}`)
      }
      await this.#run('sync')
      for (const entry of await this.#list(ENTRIES)) {
        const name = /^(active.*)\+[\d-]+\.conf$/.exec(entry)?.[1]
        if (name !== undefined) await this.#run('mv', `${ENTRIES}/${entry}`, `${ENTRIES}/${name}.conf`)
      }
    } finally {
      await this.#run('mount', '-o', 'remount,ro', EFI)
    }
  }

  async #list(directory: string): Promise<string[]> {
    return (await this.#run('ls', directory)).split('\n')
  }

  #agent(...args: readonly string[]): Promise<string> {
    return this.#run('kairos-agent', ...args)
  }

  #run(program: string, ...args: readonly string[]): Promise<string> {
    return runOrThrow(this.#shell, program, args, { timeoutMs: STAGE_MS })
  }
}

export const isUki = (commandLine: string): boolean => /(^|\s)rd\.immucore\.uki(\s|=|$)/.test(commandLine)
