/**
 * Upgrades legacy RancherOS machines (rancher/os: cmd/control/os.go, docs/os/upgrading). A container installs the
 * kernel and initrd. There are no trial boots, so an operator must recover a machine that fails to boot.
 */

import { runOrThrow, type Shell, STAGE_MS } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const STAGED = 'ros-staged'
const TAG = /:(v?\d[\w.+-]*)(@sha256:[0-9a-f]{64})?$/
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
    const running = (await runOrThrow(this.#shell, 'ros', ['os', 'version'])).trim()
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
    const tag = TAG.exec(ref ?? '')?.[1]
    if (ref === null || tag === undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'the RancherOS tool ros requires a tagged image for an upgrade',
        `for example: ${RELEASES}:v1.5.8`,
      )
    }
    await this.#upgrade(ref)
    await this.#shell.note(STAGED, tag)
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
    if (from !== null) await this.#upgrade(`${RELEASES}:${from}`)
  }

  async #upgrade(image: string): Promise<void> {
    await runOrThrow(this.#shell, 'ros', ['os', 'upgrade', '--image', image, '--force', '--no-reboot'], {
      timeoutMs: STAGE_MS,
    })
  }
}
