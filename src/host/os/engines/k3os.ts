/**
 * Upgrades legacy k3OS machines (rancher/k3os: pkg/cli/upgrade, pkg/system/component.go). In /k3os/system, one symlink
 * each selects the kernel, k3s and the root file system, and there are no trial boots. A release is a container that
 * copies the components that differ. It exits with 0 even if a copy fails, and only logs the error.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { removeDurably, writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, toolError } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'

const SYSTEM_DIRECTORY = '/k3os/system'
const RELEASE_REPOSITORY = 'docker.io/rancher/k3os'
const CONTAINER_NAME = 'muster-k3os-upgrade'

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
  readonly traits = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell
  readonly #savedComponentsPath: string

  constructor(shell: Shell, stateDirectory: string) {
    this.#shell = shell
    this.#savedComponentsPath = join(stateDirectory, 'k3os-before.json')
  }

  async observe(): Promise<ObservedToolState> {
    const runningRelease = await this.#runningRelease()
    const nextRelease = await this.#readLink('k3os/current')
    const links = [runningRelease, nextRelease, await this.#readLink('k3os/previous')]
    const versions = [...new Set(links.flatMap((version) => version ?? []))]

    return {
      booted: runningRelease,
      next: { slot: nextRelease, once: false },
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
    const { booted, next } = await this.observe()
    if (next.slot !== booted && next.slot !== ref) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        `k3OS ${next.slot} is installed and waits for a reboot`,
        'check that the other servers are healthy, then reboot this machine',
      )
    }
    if (booted === ref) return null

    if (booted !== null && next.slot === booted) {
      const kernel = await this.#readLink('kernel/current')
      const k3s = await this.#readLink('k3s/current')
      await writeDurably(
        this.#savedComponentsPath,
        JSON.stringify({ kernel, k3s, k3os: booted } satisfies Components),
      )
    }
    await this.#install(ref)
    return ref
  }

  async undoStage(): Promise<void> {
    const savedComponents = readJsonFile(this.#savedComponentsPath, componentsSchema)
    if (savedComponents !== null && savedComponents.k3os === (await this.#runningRelease())) {
      await this.#selectComponents(savedComponents)
    }
  }

  async confirm(): Promise<void> {
    // On k3OS, a successful boot does not have to be confirmed, because the booted version is already the default.
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    return null
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    const savedComponents = readJsonFile(this.#savedComponentsPath, componentsSchema)
    if (savedComponents?.k3os === from) await this.#selectComponents(savedComponents)
    // If another program staged the upgrade, only the previous release's container knows its components.
    else if (from !== null && (await this.#readLink('k3os/current')) !== from) await this.#install(from)
  }

  /** Installs a release. The root file system comes last, so that its version proves that the rest is in place. */
  async #install(release: string): Promise<void> {
    const image = `${RELEASE_REPOSITORY}:${release}`
    await runOrThrow(this.#shell, 'k3s', ['ctr', 'images', 'pull', image], { timeoutMs: STAGE_TIMEOUT_MS })

    // An overlay installation boots the kernel of another system.
    const hasKernel = (await this.#readLink('kernel/current')) !== null
    await this.#copyComponents(image, hasKernel ? ['--kernel', '--k3s'] : ['--k3s'])
    await this.#copyComponents(image, ['--rootfs'])

    const nextRelease = await this.#readLink('k3os/current')
    if (nextRelease !== release) {
      throw incompleteCopyError(`the next boot is set to ${nextRelease ?? 'nothing'} instead of ${release}`)
    }
  }

  async #copyComponents(image: string, components: readonly string[]): Promise<void> {
    // Remove the container that an interrupted upgrade may have left behind.
    await this.#shell.run('k3s', ['ctr', 'containers', 'rm', CONTAINER_NAME])

    const hostMountArgs = ['--privileged', '--mount', 'type=bind,src=/,dst=/host,options=rbind:rw']
    const upgradeCommand = [
      ...['k3os', 'upgrade', ...components, '--remount', '--sync'],
      ...['--lock-file', '/host/run/k3os/upgrade.lock'],
      ...['--source', SYSTEM_DIRECTORY, '--destination', `/host${SYSTEM_DIRECTORY}`],
    ]
    const args = ['ctr', 'run', '--rm', ...hostMountArgs, image, CONTAINER_NAME, ...upgradeCommand]

    const result = await this.#shell.run('k3s', args, { timeoutMs: STAGE_TIMEOUT_MS })
    if (result.exitCode !== 0) throw toolError('k3s', args, result)

    const loggedError = /level=error msg="(.*)"/.exec(result.stderr)?.[1]
    if (loggedError !== undefined) throw incompleteCopyError(`it logged an error: ${loggedError}`)
  }

  /**
   * Selects saved components for the next boot. The temporary symlink has the name that k3os uses, because a leftover
   * from an interrupted copy would make every later upgrade fail.
   */
  async #selectComponents({ kernel, k3s, k3os }: Components): Promise<void> {
    await runOrThrow(this.#shell, 'mount', ['-o', 'remount,rw', SYSTEM_DIRECTORY])
    for (const [component, version] of Object.entries({ kernel, k3s, k3os })) {
      if (version === null) continue

      // k3os keeps VERSION.old when it installs a version for the second time, and then fails the third time.
      const abandonedVersion = await this.#readLink(`${component}/current`)
      if (abandonedVersion !== null && abandonedVersion !== version) {
        await runOrThrow(this.#shell, 'rm', [
          '-rf',
          `${SYSTEM_DIRECTORY}/${component}/${abandonedVersion}.old`,
        ])
      }

      const currentLink = `${SYSTEM_DIRECTORY}/${component}/current`
      await runOrThrow(this.#shell, 'ln', ['-sfn', version, `${currentLink}.tmp`])
      await runOrThrow(this.#shell, 'mv', ['-T', `${currentLink}.tmp`, currentLink])
    }

    await runOrThrow(this.#shell, 'sync', [])
    await removeDurably(this.#savedComponentsPath)
  }

  /** Returns the booted release. `k3os --version` cannot tell, because /sbin/k3os links through `current`. */
  async #runningRelease(): Promise<string | null> {
    return /^VERSION_ID="?([^"\n]+)/m.exec((await this.#shell.read('/etc/os-release')) ?? '')?.[1] ?? null
  }

  async #readLink(name: string): Promise<string | null> {
    const { exitCode, stdout } = await this.#shell.run('readlink', [`${SYSTEM_DIRECTORY}/${name}`])
    return exitCode === 0 ? stdout.trim() : null
  }
}

const incompleteCopyError = (evidence: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_ADAPTER',
    `k3os upgrade reported success, but ${evidence}`,
    'check whether /k3os has free space',
  )
