/**
 * Upgrades legacy k3OS machines (rancher/k3os: pkg/cli/upgrade, pkg/system/component.go). In /k3os/system, one symlink
 * each selects the kernel, k3s and the root file system, and there are no trial boots. A release is a container that
 * copies the components that differ. It exits with 0 even if a copy fails, and only logs the error.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { removeDurably, writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { runOrThrow, type Shell, STAGE_MS, toolError } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const SYSTEM = '/k3os/system'
const RELEASES = 'docker.io/rancher/k3os'
const CONTAINER = 'muster-k3os-upgrade'

/**
 * The version of each component before an upgrade. The `previous` symlinks cannot replace this record, because an
 * upgrade leaves them unchanged for the components that both releases share.
 */
const componentsSchema = z.object({
  kernel: z.string().nullable(),
  k3s: z.string().nullable(),
  k3os: z.string(),
})
type Components = z.infer<typeof componentsSchema>

export class K3osTool implements SlotTool {
  readonly name = 'k3os'
  readonly declares = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell
  readonly #savedPath: string

  constructor(shell: Shell, stateDirectory: string) {
    this.#shell = shell
    this.#savedPath = join(stateDirectory, 'k3os-before.json')
  }

  async facts(): Promise<ToolFacts> {
    const running = await this.#running()
    const next = await this.#link('k3os/current')
    const links = [running, next, await this.#link('k3os/previous')]
    const versions = [...new Set(links.flatMap((version) => version ?? []))]
    return {
      booted: running,
      next: { slot: next, once: false },
      slots: versions.map((version) => ({ slot: version, digest: version, version, state: 'unknown' })),
    }
  }

  async stage({ ref }: StageTarget): Promise<string | null> {
    if (ref === null || !/^v[\w.+-]+$/.test(ref)) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'k3os requires a release name for an upgrade',
        'for example: v0.21.5-k3s2r1',
      )
    }
    await this.undoStage()
    const { booted, next } = await this.facts()
    if (next.slot !== booted && next.slot !== ref) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        `k3OS ${next.slot} is installed and waits for a reboot`,
        'check that the other servers are healthy, then reboot this machine',
      )
    }
    if (booted === ref) return null

    if (booted !== null && next.slot === booted) {
      const kernel = await this.#link('kernel/current')
      const k3s = await this.#link('k3s/current')
      await writeDurably(this.#savedPath, JSON.stringify({ kernel, k3s, k3os: booted } satisfies Components))
    }
    await this.#install(ref)
    return ref
  }

  async undoStage(): Promise<void> {
    const saved = readJsonFile(this.#savedPath, componentsSchema)
    if (saved !== null && saved.k3os === (await this.#running())) await this.#select(saved)
  }

  async confirm(): Promise<void> {
    // On k3OS, a successful boot does not have to be confirmed, because the booted version is already the default.
  }

  async why(): Promise<FallbackCause | null> {
    return null
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    const saved = readJsonFile(this.#savedPath, componentsSchema)
    if (saved?.k3os === from) await this.#select(saved)
    // If another program staged the upgrade, only the previous release's container knows its components.
    else if (from !== null && (await this.#link('k3os/current')) !== from) await this.#install(from)
  }

  /** Installs a release. The root file system comes last, so that its version proves that the rest is in place. */
  async #install(release: string): Promise<void> {
    const image = `${RELEASES}:${release}`
    await runOrThrow(this.#shell, 'k3s', ['ctr', 'images', 'pull', image], { timeoutMs: STAGE_MS })
    // An overlay installation boots the kernel of another system.
    const hasKernel = (await this.#link('kernel/current')) !== null
    await this.#copy(image, hasKernel ? ['--kernel', '--k3s'] : ['--k3s'])
    await this.#copy(image, ['--rootfs'])

    const next = await this.#link('k3os/current')
    if (next !== release) {
      throw notCopied(`the next boot is set to ${next ?? 'nothing'} instead of ${release}`)
    }
  }

  async #copy(image: string, components: readonly string[]): Promise<void> {
    // Remove the container that an interrupted upgrade may have left behind.
    await this.#shell.run('k3s', ['ctr', 'containers', 'rm', CONTAINER])
    const host = ['--privileged', '--mount', 'type=bind,src=/,dst=/host,options=rbind:rw']
    const copy = [
      ...['k3os', 'upgrade', ...components, '--remount', '--sync'],
      ...['--lock-file', '/host/run/k3os/upgrade.lock'],
      ...['--source', SYSTEM, '--destination', `/host${SYSTEM}`],
    ]
    const args = ['ctr', 'run', '--rm', ...host, image, CONTAINER, ...copy]
    const ended = await this.#shell.run('k3s', args, { timeoutMs: STAGE_MS })
    if (ended.exitCode !== 0) throw toolError('k3s', args, ended)

    const logged = /level=error msg="(.*)"/.exec(ended.stderr)?.[1]
    if (logged !== undefined) throw notCopied(`it logged an error: ${logged}`)
  }

  /**
   * Selects saved components for the next boot. The temporary symlink has the name that k3os uses, because a leftover
   * from an interrupted copy would make every later upgrade fail.
   */
  async #select({ kernel, k3s, k3os }: Components): Promise<void> {
    await runOrThrow(this.#shell, 'mount', ['-o', 'remount,rw', SYSTEM])
    for (const [component, version] of Object.entries({ kernel, k3s, k3os })) {
      if (version === null) continue
      // k3os keeps VERSION.old when it installs a version for the second time, and then fails the third time.
      const abandoned = await this.#link(`${component}/current`)
      if (abandoned !== null && abandoned !== version) {
        await runOrThrow(this.#shell, 'rm', ['-rf', `${SYSTEM}/${component}/${abandoned}.old`])
      }

      const current = `${SYSTEM}/${component}/current`
      await runOrThrow(this.#shell, 'ln', ['-sfn', version, `${current}.tmp`])
      await runOrThrow(this.#shell, 'mv', ['-T', `${current}.tmp`, current])
    }
    await runOrThrow(this.#shell, 'sync', [])
    await removeDurably(this.#savedPath)
  }

  /** Returns the booted release. `k3os --version` cannot tell, because /sbin/k3os links through `current`. */
  async #running(): Promise<string | null> {
    return /^VERSION_ID="?([^"\n]+)/m.exec((await this.#shell.read('/etc/os-release')) ?? '')?.[1] ?? null
  }

  async #link(name: string): Promise<string | null> {
    const { exitCode, stdout } = await this.#shell.run('readlink', [`${SYSTEM}/${name}`])
    return exitCode === 0 ? stdout.trim() : null
  }
}

const notCopied = (evidence: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_ADAPTER',
    `k3os upgrade reported success, but ${evidence}`,
    'check whether /k3os has free space',
  )
