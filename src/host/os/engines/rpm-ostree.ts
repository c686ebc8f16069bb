/**
 * Upgrades the OS with rpm-ostree or its wrapper `atomic host` (rpm-ostree: man, rust/src/daemon.rs). The new
 * deployment is finalised at shutdown and becomes the default. Trial boots require greenboot, which confirms a boot by
 * the checks in /etc/greenboot/check/required.d, such as config/boot-check.sh.
 */
import * as z from 'zod'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { ociLayoutPath, withOciLayout } from './oci-layout.ts'
import { findDeployment } from './ostree.ts'
import { refusePendingChange, selectingNextBoot } from './pending-change.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

const deploymentSchema = z.object({
  checksum: z.string(),
  /** The commit without layered packages. Absent if there are none. */
  'base-checksum': z.string().nullish(),
  version: z.string().nullish(),
  booted: z.boolean(),
  /** The REMOTE:BRANCH that the deployment follows. Absent if it comes from a container image. */
  origin: z.string().nullish(),
  'container-image-reference': z.string().nullish(),
})
type Deployment = z.infer<typeof deploymentSchema>
/** An rpm-ostree subcommand and its operands. */
type DeployCommand = readonly ['deploy' | 'rebase', ...string[]]

const statusSchema = z.object({ deployments: z.array(deploymentSchema) })
const COMMIT_HASH = /^[0-9a-f]{64}$/
export const GREENBOOT_PATH = '/usr/libexec/greenboot/greenboot'
const BYPASS_DRIVER_FLAG = '--bypass-driver'
const FINALIZE_FAILURE_STAMP = '/boot/ostree/finalize-failure.stamp'

export class RpmOstreeTool implements SlotTool {
  readonly name: string
  readonly traits: EngineTraits
  readonly #shell: Shell
  readonly #command: readonly [string, ...string[]]

  private constructor(shell: Shell, command: readonly [string, ...string[]], confirmsItself: boolean) {
    this.#shell = shell
    this.#command = command
    this.name = command.join(' ')
    this.traits = { ...NO_TRAITS, stageArms: true, confirmsItself }
  }

  static async start(
    shell: Shell,
    command: readonly [string, ...string[]] = ['rpm-ostree'],
  ): Promise<RpmOstreeTool> {
    return new RpmOstreeTool(shell, command, await shell.has(GREENBOOT_PATH))
  }

  async observe(): Promise<ObservedToolState> {
    const deployments = await this.#deployments()
    return {
      booted: deployments.find(({ booted }) => booted)?.checksum ?? null,
      next: { slot: deployments[0]?.checksum ?? null, once: false },
      slots: deployments.map(({ checksum, version }) => ({
        slot: checksum,
        digest: checksum,
        version: version ?? null,
        state: 'unknown',
      })),
    }
  }

  async prefetch(target: StageTarget): Promise<void> {
    const command = await this.#commandFor(target)
    // A command of one word is rpm-ostree itself, and not `atomic host`.
    if (command !== null && target.ref !== null && this.#command.length === 1) {
      await this.#deploy(command, '--download-only')
    }
  }

  async stage(target: StageTarget): Promise<string | null> {
    const command = await this.#commandFor(target)
    if (command !== null) {
      const deploy = (): Promise<void> => this.#deploy(command)
      await selectingNextBoot(this.#shell, this, () =>
        target.ref === null ? withOciLayout(this.#shell, target, deploy) : deploy(),
      )
    }

    const { booted, next } = await this.observe()
    return next.slot === booted ? null : next.slot
  }

  async isRunning(target: StageTarget): Promise<boolean> {
    const deployments = await this.#deployments()
    const bootedDeployment = deployments.find(({ booted }) => booted)
    // Rebasing to another name for the running commit adds a second deployment of that commit.
    return deployments.some(
      (deployment) =>
        deployment.checksum === bootedDeployment?.checksum && isDeploymentOf(target, deployment),
    )
  }

  rootOf(slot: string): Promise<string | null> {
    return findDeployment(this.#shell, slot)
  }

  async confirm(): Promise<void> {
    // rpm-ostree needs no confirmation of a successful boot, because the booted deployment is already the default.
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    return deploymentFailure(this.#shell, slot, await this.observe())
  }

  async rollback({ slot, from }: ArmedSlot): Promise<void> {
    const { booted, next } = await this.observe()
    if (next.slot === from || (from === null && next.slot !== slot)) return

    // If the old deployment is still running, just discard the pending new deployment. `rpm-ostree rollback` would
    // select the deployment before the running one.
    if (booted === from) await runOrThrow(this.#shell, 'rpm-ostree', ['cleanup', '--pending'])
    else await selectingNextBoot(this.#shell, this, () => this.#run('rollback'))
  }

  /** Chooses the command that installs the target. Returns null if the container image is set to boot next already. */
  async #commandFor(target: StageTarget): Promise<DeployCommand | null> {
    const ref = toImageReference(target)
    // rpm-ostree derives the new deployment from the first one, even if that has not been booted.
    const [defaultDeployment] = await this.#deployments()
    if (defaultDeployment?.booted === false) {
      const discardCommand = 'rpm-ostree cleanup --pending'
      await refusePendingChange(this.#shell, {
        slot: defaultDeployment.checksum,
        noun: 'deployment',
        discardCommand,
      })
    }

    // `rebase` refuses the image or branch that the machine follows already.
    const image = defaultDeployment?.['container-image-reference'] ?? null
    if (ref.startsWith('ostree-')) return ref === image ? null : ['rebase', ref]
    if (ref.includes(':')) {
      // All machines in a rollout must install the same commit of the branch.
      if (!COMMIT_HASH.test(target.digest)) return ['rebase', ref]
      return ref === defaultDeployment?.origin ? ['deploy', target.digest] : ['rebase', ref, target.digest]
    }

    if (image === null) return ['deploy', ref]
    // `deploy` would take the version or commit for the digest of a container image.
    throw new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      `ref:${ref} names a version of an OSTree branch, but this machine follows the container image ${image}`,
      'specify an image instead, such as docker://quay.io/fedora/fedora-coreos:stable',
    )
  }

  async #deployments(): Promise<readonly Deployment[]> {
    return parseToolOutput(this.name, await this.#run('status', '--json'), statusSchema).deployments
  }

  /**
   * Stages an rpm-ostree deployment. Passes --bypass-driver if it is supported (since 2021.3), because rpm-ostree
   * otherwise refuses while an automatic updater such as Zincati manages the host.
   */
  async #deploy([subcommand, ...operands]: DeployCommand, ...options: readonly string[]): Promise<void> {
    const supportsBypass = (await this.#run(subcommand, '--help')).includes(BYPASS_DRIVER_FLAG)
    await this.#run(subcommand, ...(supportsBypass ? [BYPASS_DRIVER_FLAG] : []), ...options, ...operands)
  }

  #run(...args: readonly string[]): Promise<string> {
    const [program, ...leadingArgs] = this.#command
    return runOrThrow(this.#shell, program, [...leadingArgs, ...args], { timeoutMs: STAGE_TIMEOUT_MS })
  }
}

/** Returns the target in rpm-ostree's notation: a container image, REMOTE:BRANCH, a version or a commit. */
function toImageReference(target: StageTarget): string {
  if (target.ref !== null) return target.ref
  if (target.path !== null) return `ostree-unverified-image:oci:${ociLayoutPath(target)}`
  throw new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    'rpm-ostree requires an upgrade target',
    'specify a version, a commit or an image',
  )
}

function isDeploymentOf(target: StageTarget, deployment: Deployment): boolean {
  const commit = deployment['base-checksum'] ?? deployment.checksum
  const names = [commit, deployment.version, deployment['container-image-reference']]
  return commit === target.digest || names.includes(toImageReference(target))
}

/**
 * Explains why a staged OSTree deployment did not boot. If the deployment no longer exists, the machine lost power,
 * because OSTree makes a staged deployment permanent only during a clean shutdown.
 */
export async function deploymentFailure(
  shell: Shell,
  slot: string,
  { slots }: ObservedToolState,
): Promise<FallbackCause | null> {
  const stamp = await shell.read(FINALIZE_FAILURE_STAMP)
  if (stamp !== null) {
    return { reason: 'never-armed', evidence: `it could not be written at shutdown: ${stamp.slice(0, 200)}` }
  }

  if (slots.every((toolSlot) => toolSlot.slot !== slot)) {
    return {
      reason: 'never-armed',
      evidence: 'the staged deployment was lost: the power was cut before the shutdown',
    }
  }

  return (await shell.has(GREENBOOT_PATH))
    ? {
        reason: 'died',
        evidence: 'greenboot went back to the previous deployment; its journal says which check failed',
      }
    : null
}
