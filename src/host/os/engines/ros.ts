/**
 * Upgrades legacy RancherOS machines (rancher/os: cmd/control/os.go, docs/os/upgrading). A container installs the
 * kernel and initrd. There are no trial boots, so an operator must recover a machine that fails to boot.
 * `ros os upgrade` ignores the container's exit code, so only the container's log shows a failure (install.go).
 */

import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, toolError } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { requireTaggedImage } from './tagged-image.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'

const STAGED_MARKER = 'ros-staged'
/** The installer's first line of output. It is missing if the container did not start. */
const INSTALLER_STARTED = 'Installing from'
/** Matches the installer's fatal errors, and a failed copy of a boot file, after which the installer continues. */
const INSTALLER_FAILED = /^.*(?:level=fatal|Failed to run install|level=error msg="copy ).*$/m
/** The repository of RancherOS releases. A rollback uses the previous image, which is still cached locally. */
const RELEASE_REPOSITORY = 'rancher/os'

export class RosTool implements SlotTool {
  readonly name = 'ros'
  readonly traits = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async observe(): Promise<ObservedToolState> {
    const runningVersion = await this.#runningVersion()
    const stagedVersion = await this.#shell.readMarker(STAGED_MARKER)

    const toSlot = (version: string) => ({ slot: version, digest: null, version, state: 'unknown' as const })
    const stagedSlots =
      stagedVersion === null || stagedVersion === runningVersion ? [] : [toSlot(stagedVersion)]
    return {
      booted: runningVersion,
      next: { slot: stagedVersion ?? runningVersion, once: false },
      slots: [toSlot(runningVersion), ...stagedSlots],
    }
  }

  async stage({ ref }: StageTarget): Promise<string> {
    const { image, tag } = requireTaggedImage(
      ref,
      await this.#runningVersion(),
      this.name,
      `${RELEASE_REPOSITORY}:v1.5.8`,
    )
    await this.#upgrade(image, tag)
    return tag
  }

  async arm(): Promise<void> {
    // There is nothing to do, because `ros os upgrade` has already selected the new version for the next boot.
  }

  async confirm(): Promise<void> {
    // On RancherOS, a successful boot does not have to be confirmed, because the booted version is already the default.
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    return null
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    if (from !== null) await this.#upgrade(`${RELEASE_REPOSITORY}:${from}`, from)
  }

  async #runningVersion(): Promise<string> {
    return (await runOrThrow(this.#shell, 'ros', ['os', 'version'])).trim()
  }

  async #upgrade(image: string, version: string): Promise<void> {
    const args = ['os', 'upgrade', '--image', image, '--force', '--no-reboot']
    const result = await this.#shell.run('ros', args, { timeoutMs: STAGE_TIMEOUT_MS })
    if (result.exitCode !== 0) throw toolError('ros', args, result)

    const log = `${result.stdout}\n${result.stderr}`
    const failure = log.includes(INSTALLER_STARTED) ? INSTALLER_FAILED.exec(log)?.[0] : 'it did not start'
    if (failure !== undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `the installer of ${image} failed: ${failure.slice(0, 300)}`,
        'check the free space on the boot partition before this machine reboots',
      )
    }

    await this.#shell.writeMarker(STAGED_MARKER, version)
  }
}
