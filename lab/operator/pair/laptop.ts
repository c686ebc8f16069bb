/** An operator's computer. The CLI runs in this process, so that two commands interleave request by request. */
import { join } from 'node:path'
import { runCommand } from '../../../src/cli/command.ts'
import { readContexts } from '../../../src/cli/sites/contexts-file.ts'
import { processIo } from '../../../src/cli/terminal/io.ts'
import type { LabHost } from '../../machines/host.ts'
import type { Outcome } from './oracle.ts'
import type { Action, ClusterName, Operator } from './rounds.ts'
import { openUplink } from './uplink.ts'

const FLAGS = { yes: ' --yes', 'dry run': ' --dry-run', confirm: '', decline: '' }

export class Laptop {
  publicKey = ''
  readonly #operator: Operator
  readonly #directory: string
  readonly #keyFile: string
  readonly #contexts: string
  readonly #io = processIo()
  readonly #addresses = new Map<ClusterName, string>()
  #requestsLeft = Number.POSITIVE_INFINITY
  #interrupted = new AbortController()

  constructor(operator: Operator, directory: string) {
    this.#operator = operator
    this.#directory = directory
    this.#keyFile = join(directory, `${operator}.pem`)
    this.#contexts = join(directory, `${operator}.yaml`)
  }

  async createKey(): Promise<void> {
    this.publicKey = JSON.parse(await this.succeed(`operator new ${this.#keyFile} --json`)).operator
  }

  /** Adds the cluster and makes it the default, so that a command that ignores --cluster does visible harm. */
  async addCluster(
    cluster: ClusterName,
    hosts: readonly LabHost[],
    opened: Pick<DisposableStack, 'use'>,
  ): Promise<void> {
    const admits = (): boolean => {
      if (this.#requestsLeft-- <= 0) this.#interrupted.abort()
      return !this.#interrupted.signal.aborted
    }
    const uplinks = await Promise.all(
      hosts.map(async (host) => opened.use(await openUplink(host, this.#operator, admits))),
    )
    const address = uplinks.map((uplink) => uplink.address).join(' ')
    this.#addresses.set(cluster, address)
    await this.succeed(`context add ${cluster} ${address} --key ${this.#keyFile} --yes`)
    await this.succeed(`context use ${cluster}`)
  }

  /** Returns the machines that each context trusts. */
  contexts(): [string, string][] {
    return [...readContexts(this.#contexts).byName].map(([name, { members }]) => [
      `${name} context of ${this.#operator}`,
      Object.keys(members).join(),
    ])
  }

  async succeed(line: string): Promise<string> {
    const { exitCode, output } = await this.#type(line, 'n')
    if (exitCode !== 0) throw new Error(`muster ${line}: ${output}`)
    return output
  }

  /** @param hesitate is awaited before each answer to a prompt */
  async perform(action: Action, hesitate: () => Promise<unknown>): Promise<Outcome> {
    const { cluster, mode, interruptAfter } = action
    const line = action.line
      .replace(/^(?!context)/, '--cluster $CLUSTER ')
      .replace('$CLUSTER', cluster)
      .replace('$FILES', this.#directory)
      .replace('$OWN_KEY', this.publicKey)
      .replace('$KEY_FILE', this.#keyFile)
      .replace('$OTHER_ADDRESS', this.#addresses.get(cluster === 'shop' ? 'depot' : 'shop') ?? '')
    this.#requestsLeft = interruptAfter ?? Number.POSITIVE_INFINITY
    this.#interrupted = new AbortController()
    const result = await this.#type(`${line}${FLAGS[mode]}`, mode === 'confirm' ? 'y' : 'n', hesitate)
    return { ...action, ...result, wasInterrupted: this.#interrupted.signal.aborted }
  }

  async #type(
    line: string,
    answer: string,
    hesitate?: () => Promise<unknown>,
  ): Promise<Pick<Outcome, 'exitCode' | 'output'>> {
    const written: string[] = []
    const screen = { write: (text: string) => written.push(text) }
    const { signal } = this.#interrupted
    const exitCode = await runCommand(line.split(' '), 'lab', {
      ...this.#io,
      stdin: {
        isTTY: true,
        async *[Symbol.asyncIterator]() {
          await hesitate?.()
          written.push(`${answer}\n`)
          yield `${answer}\n`
        },
      },
      stdout: screen,
      stderr: screen,
      env: { MUSTER_CONTEXTS: this.#contexts },
      timeout: (ms) => AbortSignal.any([signal, AbortSignal.timeout(ms)]),
      stopSignal: () => signal,
    })
    return { exitCode, output: written.join('') }
  }
}

/** Runs commands concurrently. To provoke conflicts, prompts are answered only once all have prompted or exited. */
export function performAtOnce(
  laptops: Readonly<Record<Operator, Laptop>>,
  round: readonly Action[],
): Promise<Outcome[]> {
  const runs = round.map((action) => ({ action, ...Promise.withResolvers<void>() }))
  const allHaveRead = Promise.all(runs.map(({ promise }) => promise))
  return Promise.all(
    runs.map(({ action, resolve }) =>
      laptops[action.operator]
        .perform(action, () => {
          resolve()
          return allHaveRead
        })
        .finally(resolve),
    ),
  )
}
