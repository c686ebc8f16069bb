/**
 * Upgrades plain OSTree systems (ostree: man/ostree-admin-*.xml). muster first adds the new commit as a non-default
 * deployment, and deploys it as the default just before the reboot. OSTree does not fall back by itself: a deployment
 * that fails to boot stays the default, unless greenboot or the boot loader counts failed boots.
 */

import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, unexpectedOutput } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool, ToolSlot } from './tool.ts'

/** Matches a deployment in `ostree admin status`, such as `* os 0123….0 (pending)`. The default is listed first. */
const DEPLOYMENT_LINE = /^([ *]) (\S+) ([0-9a-f]{64})\.(\d+)(?: \((.+)\))?$/
const VERSION_LINE = /^ +Version: (.+)$/

export class OstreeTool implements SlotTool {
  readonly name = 'ostree'
  readonly traits = NO_TRAITS
  readonly #shell: Shell
  readonly #options: readonly string[]
  readonly #deployOptions: readonly string[]

  /** @param options passed to every `ostree admin` subcommand. Tests use them to select another sysroot. */
  constructor(shell: Shell, options: readonly string[] = [], deployOptions: readonly string[] = []) {
    this.#shell = shell
    this.#options = options
    this.#deployOptions = deployOptions
  }

  async observe(): Promise<ObservedToolState> {
    const lines = (await this.#runAdmin('status')).split('\n')
    const slots: ToolSlot[] = []
    let booted: string | null = null

    for (const [i, line] of lines.entries()) {
      const [, bootedMark, , checksum] = DEPLOYMENT_LINE.exec(line) ?? []
      if (checksum === undefined) continue
      if (bootedMark === '*') booted = checksum

      const version = VERSION_LINE.exec(lines[i + 1] ?? '')?.[1] ?? null
      // List each commit once, even if it has several deployments.
      if (slots.some(({ slot }) => slot === checksum)) continue
      slots.push({ slot: checksum, digest: checksum, version, state: 'unknown' })
    }

    return { booted, next: { slot: slots[0]?.slot ?? null, once: false }, slots }
  }

  async stage({ ref }: StageTarget): Promise<string> {
    if (ref === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'ostree needs a commit or REMOTE:BRANCH[@COMMIT]',
        'pass the commit or branch as `muster upgrade ref:COMMIT`',
      )
    }

    const [remote, branch] = ref.split(':')
    if (remote !== undefined && branch !== undefined) {
      await runOrThrow(this.#shell, 'ostree', ['pull', ...this.#repositoryArgs(), remote, branch], {
        timeoutMs: STAGE_TIMEOUT_MS,
      })
    }

    const revision = ref.split('@')[1] ?? ref
    const commit = (
      await runOrThrow(this.#shell, 'ostree', ['rev-parse', ...this.#repositoryArgs(), revision])
    ).trim()
    if (!/^[0-9a-f]{64}$/.test(commit)) throw unexpectedOutput('ostree', `rev-parse ${ref}: ${commit}`)

    await this.#deploy('--not-as-default', commit)
    return commit
  }

  rootOf(slot: string): Promise<string | null> {
    return findDeployment(this.#shell, slot, this.#sysroot())
  }

  async arm({ slot }: ArmedSlot): Promise<void> {
    await this.#deploy(slot)
  }

  async confirm(): Promise<void> {
    // With OSTree, a successful boot does not have to be confirmed, because the deployment is already the default.
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    const stamp = await this.#shell.read('/boot/ostree/finalize-failure.stamp')
    return stamp === null
      ? null
      : { reason: 'never-armed', evidence: `finalize-failure.stamp: ${stamp.slice(0, 200)}` }
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    if (from === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'cannot roll back: the previous OS version was not found',
        'deploy a working commit with `ostree admin deploy`',
      )
    }
    await this.#deploy(from)
  }

  async #deploy(...args: readonly string[]): Promise<void> {
    await this.#runAdmin('deploy', ...this.#deployOptions, ...args)
  }

  #runAdmin(subcommand: string, ...args: readonly string[]): Promise<string> {
    return runOrThrow(this.#shell, 'ostree', ['admin', subcommand, ...this.#options, ...args], {
      timeoutMs: STAGE_TIMEOUT_MS,
    })
  }

  #repositoryArgs(): string[] {
    const sysroot = this.#sysroot()
    return sysroot === undefined ? [] : [`--repo=${sysroot}/ostree/repo`]
  }

  #sysroot(): string | undefined {
    return this.#options.find((option) => option.startsWith('--sysroot='))?.slice('--sysroot='.length)
  }
}

/** Returns the root directory of a commit's deployment, or null if the commit is not deployed. */
export async function findDeployment(
  shell: Shell,
  commit: string,
  sysroot = '/sysroot',
): Promise<string | null> {
  const listScript = 'ls -d "$0"/ostree/deploy/*/deploy/"$1".*/'
  const { stdout } = await shell.run('sh', ['-c', listScript, sysroot, commit])
  return stdout.split('\n')[0]?.replace(/\/$/, '') || null
}

/**
 * Resolves REMOTE:BRANCH to REMOTE:BRANCH@COMMIT, so that every machine in a rollout installs the same commit. Only the
 * commit's metadata is fetched.
 */
export async function pinBranch(shell: Shell, refspec: string): Promise<string> {
  const [remote = '', branch] = refspec.split(':')
  if (branch === undefined || refspec.includes('@')) return refspec

  await runOrThrow(shell, 'ostree', ['pull', '--commit-metadata-only', remote, branch], {
    timeoutMs: STAGE_TIMEOUT_MS,
  })

  const commit = (await runOrThrow(shell, 'ostree', ['rev-parse', refspec])).trim()
  if (!/^[0-9a-f]{64}$/.test(commit)) throw unexpectedOutput('ostree', `rev-parse ${refspec}: ${commit}`)
  return `${refspec}@${commit}`
}
