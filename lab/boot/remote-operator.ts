/** Runs the CLI with an operator key, to control machines through the remote API. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { LEVEL_19_RELEASE, release } from '../machines/released.ts'
import { until } from '../machines/until.ts'

/** Emulated machines answer slowly. */
const TIMEOUT_MS = 3 * 3_600_000
/** Polls rarely, because each poll competes with QEMU for the CPU. */
const PAUSE_MS = 20_000
const CLUSTER = 'lab'

export class RemoteOperator {
  readonly #muster: readonly [string, ...string[]]
  readonly #directory: string
  /** The CLI that talks to the machines. */
  #clusterMuster: readonly string[]

  /** @param directory where the operator key and contexts.yaml are stored */
  constructor(muster: readonly [string, ...string[]], directory: string) {
    this.#muster = muster
    this.#clusterMuster = muster
    this.#directory = directory
  }

  /** The path of the operator key. `muster image build` writes its generated key there too. */
  get #key(): string {
    return join(this.#directory, `${CLUSTER}.pem`)
  }

  /** @returns what `muster` prints */
  async muster(...args: readonly string[]): Promise<string> {
    return (await this.run(args)).stdout.trim()
  }

  run(args: readonly string[]): Promise<{ stdout: string; stderr: string }> {
    return this.#runWith(this.#muster, args)
  }

  /** Talks to the machines with the CLI of 0.9.0, the last one that accepts the daemons of all earlier releases. */
  async useOlderCli(cleanup: AsyncDisposableStack): Promise<void> {
    const { program, directory } = await release(LEVEL_19_RELEASE)
    cleanup.defer(() => rmSync(directory, { recursive: true }))
    this.#clusterMuster = program.argv
  }

  async #runOnCluster(args: readonly string[]): Promise<string> {
    return (await this.#runWith(this.#clusterMuster, args)).stdout.trim()
  }

  #runWith([program = '', ...first]: readonly string[], args: readonly string[]) {
    const env = { MUSTER_CONTEXTS: join(this.#directory, 'contexts.yaml') }
    return execa(program, [...first, ...args], { env, stdin: 'ignore' })
  }

  /**
   * Returns the `muster:` block for a new cluster that authorizes this operator.
   * @param os the contents of `os:`
   * @param more additional keys
   */
  async settings(expect: number, os: object = {}, more: object = {}): Promise<string> {
    const token = await this.muster('token', 'new', '--expect', String(expect), '--network', CLUSTER)
    const operator = await this.muster('operator', 'new', this.#key)
    return JSON.stringify({
      ...{ token, distribution: { kind: 'none' }, remote: {}, operators: [operator] },
      os,
      ...more,
    })
  }

  async addContext(addresses: readonly string[]): Promise<void> {
    const add = ['context', 'add', CLUSTER, ...addresses, '--key', this.#key, '--yes']
    await until('a member that answers', async () => (await this.#runOnCluster(add)) !== '', {
      timeoutMs: TIMEOUT_MS,
      everyMs: PAUSE_MS,
    })
  }

  runCommand(...args: readonly string[]): Promise<string> {
    return this.#runOnCluster(['--cluster', CLUSTER, ...args])
  }

  /** Starts a rollout. @returns its status when it is done or halted */
  async rollOut(...command: readonly string[]): Promise<StatusDocument['rollout']> {
    const nameOf = ({ rollout }: StatusDocument): string =>
      `${rollout?.number} ${rollout?.target} ${rollout?.isBack}`
    const before = nameOf(await this.until('an answer', () => true))
    // A busy machine may time out. Repeating a command that it did not accept is safe.
    await until('the command is accepted', () => this.runCommand(...command).then(() => true), {
      timeoutMs: TIMEOUT_MS,
      everyMs: PAUSE_MS,
    })
    const hasEnded = (status: StatusDocument) =>
      nameOf(status) !== before && ['done', 'halted'].includes(status.rollout?.state ?? '')
    return (await this.until(command.join(' '), hasEnded)).rollout
  }

  /** Waits for a status for which `holds` is true. */
  async until(what: string, holds: (status: StatusDocument) => boolean): Promise<StatusDocument> {
    let last = 'nothing'
    return until(
      what,
      async () => {
        const text = await this.runCommand('status', '--json')
        last = text
        const status = JSON.parse(text) as StatusDocument
        return holds(status) && status
      },
      { timeoutMs: TIMEOUT_MS, everyMs: PAUSE_MS, describe: () => last },
    )
  }
}
