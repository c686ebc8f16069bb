/**
 * Upgrades the OS with rpm-ostree or its wrapper `atomic host` (rpm-ostree: man, rust/src/daemon.rs). The new
 * deployment is finalised at shutdown and becomes the default. Trial boots require greenboot, which confirms a boot by
 * the checks in /etc/greenboot/check/required.d, such as muster's check.
 */
import * as z from 'zod'
import { runOrThrow, type Shell, STAGE_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { withLayout } from './oci-layout.ts'
import { deploymentOf } from './ostree.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

const statusSchema = z.object({
  deployments: z.array(
    z.object({
      checksum: z.string(),
      version: z.string().nullish(),
      booted: z.boolean(),
      staged: z.boolean().nullish(),
    }),
  ),
})
export const GREENBOOT = '/usr/libexec/greenboot/greenboot'
const BYPASS = '--bypass-driver'
const FINALIZE_FAILURE = '/boot/ostree/finalize-failure.stamp'

export class RpmOstreeTool implements SlotTool {
  readonly name: string
  readonly declares: EngineTraits
  readonly #shell: Shell
  readonly #command: readonly [string, ...string[]]

  private constructor(shell: Shell, command: readonly [string, ...string[]], confirmsItself: boolean) {
    this.#shell = shell
    this.#command = command
    this.name = command.join(' ')
    this.declares = { ...NO_TRAITS, stageArms: true, confirmsItself }
  }

  static async start(
    shell: Shell,
    command: readonly [string, ...string[]] = ['rpm-ostree'],
  ): Promise<RpmOstreeTool> {
    return new RpmOstreeTool(shell, command, await shell.has(GREENBOOT))
  }

  async facts(): Promise<ToolFacts> {
    const text = await this.#run('status', '--json')
    const { deployments } = parseToolOutput(this.name, text, statusSchema)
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
    if (target.ref !== null && this.#command.length === 1)
      await this.#deploy(argsFor(target.ref, target.digest), '--download-only')
  }

  async stage(target: StageTarget): Promise<string | null> {
    const { ref, digest, path } = target
    if (ref === null && path === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        `${this.name} requires an upgrade target`,
        'specify a version, a commit or an image',
      )
    }
    if (ref !== null) await this.#deploy(argsFor(ref, digest))
    else
      await withLayout(this.#shell, target, (layout) =>
        this.#deploy([`ostree-unverified-image:oci:${layout}`]),
      )
    const { booted, next } = await this.facts()
    return next.slot === booted ? null : next.slot
  }

  rootOf(slot: string): Promise<string | null> {
    return deploymentOf(this.#shell, slot)
  }

  async confirm(): Promise<void> {
    // rpm-ostree needs no confirmation of a successful boot, because the booted deployment is already the default.
  }

  async why({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    return deploymentFailure(this.#shell, slot, await this.facts())
  }

  async rollback({ slot, from }: ArmedSlot): Promise<void> {
    const { booted, next } = await this.facts()
    if (next.slot === from || (from === null && next.slot !== slot)) return
    // If the old deployment is still running, just discard the pending new deployment. `rpm-ostree rollback` would
    // select the deployment before the running one.
    if (booted === from) await runOrThrow(this.#shell, 'rpm-ostree', ['cleanup', '--pending'])
    else await this.#run('rollback')
  }

  /**
   * Stages an rpm-ostree deployment. Passes --bypass-driver if it is supported (since 2021.3), because rpm-ostree
   * otherwise refuses while an automatic updater such as Zincati manages the host.
   */
  async #deploy(words: readonly [string, ...string[]], ...options: readonly string[]): Promise<void> {
    const subcommand = subcommandFor(words[0])
    const knowsDrivers = (await this.#run(subcommand, '--help')).includes(BYPASS)
    await this.#run(subcommand, ...(knowsDrivers ? [BYPASS] : []), ...options, ...words)
  }

  #run(...args: readonly string[]): Promise<string> {
    const [program, ...before] = this.#command
    return runOrThrow(this.#shell, program, [...before, ...args], { timeoutMs: STAGE_MS })
  }
}

/**
 * Returns the arguments that tell rpm-ostree what to install. A branch is followed by a commit hash, so that all
 * machines in a rollout install the same commit.
 */
const argsFor = (ref: string, digest: string): readonly [string, ...string[]] =>
  /^[\w.-]+:/.test(ref) && !ref.startsWith('ostree-') && /^[0-9a-f]{64}$/.test(digest) ? [ref, digest] : [ref]

/** Chooses `rebase` for a container image or REMOTE:BRANCH, and `deploy` for a version or a commit. */
const subcommandFor = (ref: string): string => (ref.includes(':') ? 'rebase' : 'deploy')

/**
 * Explains why a staged OSTree deployment did not boot. If the deployment no longer exists, the machine lost power,
 * because OSTree makes a staged deployment permanent only during a clean shutdown.
 */
export async function deploymentFailure(
  shell: Shell,
  slot: string,
  { slots }: ToolFacts,
): Promise<FallbackCause | null> {
  const stamp = await shell.read(FINALIZE_FAILURE)
  if (stamp !== null) {
    return { reason: 'never-armed', evidence: `it could not be written at shutdown: ${stamp.slice(0, 200)}` }
  }
  if (slots.every((each) => each.slot !== slot)) {
    return {
      reason: 'never-armed',
      evidence: 'the staged deployment was lost: the power was cut before the shutdown',
    }
  }
  return (await shell.has(GREENBOOT))
    ? {
        reason: 'died',
        evidence: 'greenboot went back to the previous deployment; its journal says which check failed',
      }
    : null
}
