/**
 * Upgrades legacy k3OS machines (rancher/k3os: pkg/cli/upgrade, and the Plan in overlay/share/rancher). A symlink in
 * /k3os/system selects the version, and there are no trial boots. A release is a container that copies itself there.
 * The container exits with 0 even if the copy fails, so success is checked by reading the symlink.
 */

import { runOrThrow, type Shell, STAGE_MS } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const SYSTEM = '/k3os/system'
const ROOT = `${SYSTEM}/k3os`
const KERNEL = `${SYSTEM}/kernel`
const RELEASES = 'docker.io/rancher/k3os'
const CONTAINER = 'muster-k3os-upgrade'

export class K3osTool implements SlotTool {
  readonly name = 'k3os'
  readonly declares = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async facts(): Promise<ToolFacts> {
    const running = /version (\S+)/.exec(await runOrThrow(this.#shell, 'k3os', ['--version']))?.[1] ?? null
    const links = [await this.#link(`${ROOT}/current`), await this.#link(`${ROOT}/previous`)]
    const versions = [...new Set([running, ...links].flatMap((version) => version ?? []))]
    return {
      booted: running,
      next: { slot: links[0] ?? null, once: false },
      slots: versions.map((version) => ({ slot: version, digest: version, version, state: 'unknown' })),
    }
  }

  async stage({ ref }: StageTarget): Promise<string> {
    if (ref === null || !/^v[\w.+-]+$/.test(ref)) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'k3os requires a release name for an upgrade',
        'for example: v0.21.5-k3s2r1',
      )
    }
    const image = `${RELEASES}:${ref}`
    await runOrThrow(this.#shell, 'k3s', ['ctr', 'images', 'pull', image], { timeoutMs: STAGE_MS })
    // Remove the container that an interrupted upgrade may have left behind.
    await this.#shell.run('k3s', ['ctr', 'containers', 'rm', CONTAINER])
    const host = ['--privileged', '--mount', 'type=bind,src=/,dst=/host,options=rbind:rw']
    const copy = [
      ...['k3os', 'upgrade', '--kernel', '--rootfs', '--remount', '--sync'],
      ...['--lock-file', '/host/run/k3os/upgrade.lock'],
      ...['--source', SYSTEM, '--destination', `/host${SYSTEM}`],
    ]
    const args = ['ctr', 'run', '--rm', ...host, image, CONTAINER, ...copy]
    await runOrThrow(this.#shell, 'k3s', args, { timeoutMs: STAGE_MS })
    const next = await this.#link(`${ROOT}/current`)
    if (next === ref) return ref
    throw new SlotError(
      'MUSTER_E_SLOT_ADAPTER',
      `k3os upgrade reported success, but the next boot is set to ${next ?? 'nothing'} instead of ${ref}`,
      'check whether /k3os has free space; the running system is unchanged',
    )
  }

  async arm({ slot }: ArmedSlot): Promise<void> {
    const next = await this.#link(`${ROOT}/current`)
    if (next === slot) return
    throw new SlotError(
      'MUSTER_E_SLOT_NOT_STAGED',
      `the next boot is set to ${next ?? 'nothing'} instead of the staged version ${slot}`,
      'another program changed the default boot entry after staging: stage the image again',
    )
  }

  async confirm(): Promise<void> {
    // On k3OS, a successful boot does not have to be confirmed, because the booted version is already the default.
  }

  async why(): Promise<FallbackCause | null> {
    return null
  }

  /**
   * Switches the kernel and then the root file system back to the previous version. An interruption between the two
   * steps leaves a bootable machine, because the previous kernel also works with the new root file system.
   */
  async rollback({ from }: ArmedSlot): Promise<void> {
    if (from === null || (await this.#link(`${ROOT}/current`)) === from) return
    await runOrThrow(this.#shell, 'mount', ['-o', 'remount,rw', SYSTEM])
    const kernel = await this.#link(`${KERNEL}/previous`)
    if (kernel !== null) await this.#point(KERNEL, kernel)
    await this.#point(ROOT, from)
    await runOrThrow(this.#shell, 'sync', [])
  }

  async #point(directory: string, version: string): Promise<void> {
    await runOrThrow(this.#shell, 'ln', ['-sfn', version, `${directory}/next`])
    await runOrThrow(this.#shell, 'mv', ['-T', `${directory}/next`, `${directory}/current`])
  }

  async #link(path: string): Promise<string | null> {
    const { exitCode, stdout } = await this.#shell.run('readlink', [path])
    return exitCode === 0 ? stdout.trim() : null
  }
}
