/**
 * Upgrades legacy RancherOS machines (rancher/os: cmd/control/os.go, docs/os/upgrading). A container installs the
 * kernel and initrd. There are no trial boots, so an operator must recover a machine that fails to boot.
 * `ros os upgrade` ignores the container's exit code, so only the container's log shows a failure (install.go).
 */

import { runOrThrow, type Shell, STAGE_MS, toolError } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { taggedImage } from './tagged-image.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const STAGED = 'ros-staged'
/** The installer's first line of output. It is missing if the container did not start. */
const STARTED = 'Installing from'
/** Matches the installer's fatal errors, and a failed copy of a boot file, after which the installer continues. */
const FAILED = /^.*(?:level=fatal|Failed to run install|level=error msg="copy ).*$/m
/** The repository of RancherOS releases. A rollback uses the previous image, which is still cached locally. */
const RELEASES = 'rancher/os'

export class RosTool implements SlotTool {
  readonly name = 'ros'
  readonly declares = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async facts(): Promise<ToolFacts> {
    const running = await this.#running()
    const staged = await this.#shell.noted(STAGED)
    const slot = (version: string) => ({ slot: version, digest: null, version, state: 'unknown' as const })
    const others = staged === null || staged === running ? [] : [slot(staged)]
    return {
      booted: running,
      next: { slot: staged ?? running, once: false },
      slots: [slot(running), ...others],
    }
  }

  async stage({ ref }: StageTarget): Promise<string> {
    const { image, tag } = taggedImage(ref, await this.#running(), this.name, `${RELEASES}:v1.5.8`)
    await this.#upgrade(image, tag)
    return tag
  }

  async arm(): Promise<void> {
    // There is nothing to do, because `ros os upgrade` has already selected the new version for the next boot.
  }

  async confirm(): Promise<void> {
    // On RancherOS, a successful boot does not have to be confirmed, because the booted version is already the default.
  }

  async why(): Promise<FallbackCause | null> {
    return null
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    if (from !== null) await this.#upgrade(`${RELEASES}:${from}`, from)
  }

  async #running(): Promise<string> {
    return (await runOrThrow(this.#shell, 'ros', ['os', 'version'])).trim()
  }

  async #upgrade(image: string, version: string): Promise<void> {
    const args = ['os', 'upgrade', '--image', image, '--force', '--no-reboot']
    const ended = await this.#shell.run('ros', args, { timeoutMs: STAGE_MS })
    if (ended.exitCode !== 0) throw toolError('ros', args, ended)

    const log = `${ended.stdout}\n${ended.stderr}`
    const failure = log.includes(STARTED) ? FAILED.exec(log)?.[0] : 'it did not start'
    if (failure !== undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `the installer of ${image} failed: ${failure.slice(0, 300)}`,
        'check the free space on the boot partition before this machine reboots',
      )
    }
    await this.#shell.note(STAGED, version)
  }
}
