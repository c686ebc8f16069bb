/**
 * Upgrades Talos through talosctl (talos: cmd/talosctl, machined/revert.go). `upgrade --no-reboot` installs the image
 * for the next boot, and Talos confirms the boot once it is ready. Talos before 1.13 has no `--no-reboot`, so staging
 * only records the target and the upgrade acts as the reboot. talosctl has the flag since 1.13.7.
 */
import * as z from 'zod'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { requireTaggedImage, type TaggedImage } from './tagged-image.ts'
import type { FallbackCause, ObservedToolState, SlotTool } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

const versionSchema = z.object({ version: z.object({ tag: z.string().min(1) }) })
const STAGED_MARKER = 'talos-staged'
const INSTALLER_MARKER = 'talos-installer'

export class TalosTool implements SlotTool {
  readonly name = 'talosctl'
  readonly traits: EngineTraits
  readonly #shell: Shell
  readonly #node: string

  private constructor(shell: Shell, node: string, upgradeReboots: boolean) {
    this.#shell = shell
    this.#node = node
    this.traits = {
      ...NO_TRAITS,
      confirmsItself: true,
      rollbackReboots: true,
      ...(upgradeReboots ? { armReboots: true } : { stageArms: true }),
    }
  }

  static async start(shell: Shell, node: string): Promise<TalosTool> {
    const [, major, minor] = /^v?(\d+)\.(\d+)/.exec(await readTalosVersion(shell, node)) ?? []
    return new TalosTool(shell, node, major !== undefined && Number(major) * 1_000 + Number(minor) < 1_013)
  }

  async observe(): Promise<ObservedToolState> {
    const tag = await readTalosVersion(this.#shell, this.#node)
    const stagedVersion = await this.#shell.readMarker(STAGED_MARKER)

    const toSlot = (version: string) => ({ slot: version, digest: null, version, state: 'unknown' as const })
    const stagedSlots = stagedVersion === null || stagedVersion === tag ? [] : [toSlot(stagedVersion)]
    return {
      booted: tag,
      next: { slot: (this.traits.stageArms ? stagedVersion : null) ?? tag, once: false },
      slots: [toSlot(tag), ...stagedSlots],
    }
  }

  async prefetch(target: StageTarget): Promise<void> {
    await this.#checkUpgrade(target)
  }

  async stage(target: StageTarget): Promise<string> {
    const { image, tag } = await this.#checkUpgrade(target)
    if (this.traits.stageArms) await this.#run('upgrade', '--image', image, '--no-reboot', '--drain=false')
    await this.#shell.writeMarker(INSTALLER_MARKER, image)
    await this.#shell.writeMarker(STAGED_MARKER, tag)
    return tag
  }

  async #checkUpgrade({ ref }: StageTarget): Promise<TaggedImage> {
    if (this.traits.stageArms && !(await this.#run('upgrade', '--help')).includes('--no-reboot')) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'this talosctl cannot upgrade Talos 1.13 or later without rebooting at once',
        'install talosctl 1.13.7 or later',
      )
    }

    const runningVersion = await readTalosVersion(this.#shell, this.#node)
    return requireTaggedImage(ref, runningVersion, this.name, 'REGISTRY/installer:v1.13.0')
  }

  async arm(): Promise<void> {
    // On Talos 1.13 and later, staging has already selected the image for the next boot.
    if (!this.traits.armReboots) return
    // Before Talos 1.8, an upgrade without `--preserve` deletes the machine's data.
    await this.#run(
      'upgrade',
      '--image',
      (await this.#shell.readMarker(INSTALLER_MARKER)) ?? '',
      '--preserve',
    )
  }

  async confirm(): Promise<void> {
    // There is nothing to do, because Talos marks the boot as successful by itself.
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    return null
  }

  async rollback(): Promise<void> {
    await this.#run('rollback')
  }

  /** Reboots the node without waiting for the result, because muster stops with the machine. */
  async reboot(): Promise<void> {
    await this.#run('reboot', '--wait=false')
  }

  #run(...args: readonly string[]): Promise<string> {
    return talosctl(this.#shell, this.#node, ...args)
  }
}

const talosctl = (shell: Shell, node: string, ...args: readonly string[]): Promise<string> =>
  runOrThrow(shell, 'talosctl', ['-n', node, ...args], { timeoutMs: STAGE_TIMEOUT_MS })

const readTalosVersion = async (shell: Shell, node: string): Promise<string> =>
  parseToolOutput('talosctl', await talosctl(shell, node, 'version', '--json'), versionSchema).version.tag
