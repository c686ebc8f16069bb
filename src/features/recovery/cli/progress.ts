/** Waits for the stages of a recovery, and prints what each stage is waiting for. */

import { randomUUID } from 'node:crypto'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { KEEP_WAITING, waitFor } from '../../../cli/framework/query-daemon.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { hasKubernetes, type StatusDocument, type StatusNode } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../../volumes/api.ts'
import { RECOVERY_ROUTES } from '../api.ts'
import type { UnrestoredItem } from '../core/merge-settings.ts'

/**
 * The interval between progress polls. Disaster recovery counts as complete only after two successful polls in a row,
 * which gives the Ingress controller this much time to start routing to the last pod that became ready.
 */
const POLL_INTERVAL_MS = 3_000
/**
 * The CLI prints an error only after this many polls have reported it, because a starting cluster has many transient
 * errors.
 */
const POLLS_BEFORE_ERROR = 10

/** Stands for the volumes in a location that could not be listed. */
export const UNKNOWN_VOLUMES = 'possibly other volumes'

export const missingLines = (missing: readonly UnrestoredItem[]): string[] =>
  missing.map(({ what, why: reason }) => `  ${sanitizeText(`${what}: ${reason}`)}`)

interface Pending extends UnrestoredItem {
  /** True while a volume's data is being transferred. That can take hours, so --timeout does not apply to it. */
  readonly isBusy?: boolean
}

/** Lists this machine and the reachable members, unless they are ready. */
const unreadyMachines = ({ nodes }: StatusDocument): StatusNode[] =>
  nodes.filter(
    ({ alive, stage, role, path }) => stage !== 'ready' && (path === 'self' || (alive && role !== 'pending')),
  )

function errorOfMachine({ name, path }: StatusNode, { problems }: StatusDocument): string | undefined {
  const problem =
    path === 'self'
      ? problems.find(({ severity }) => severity === 'error')
      : problems.find(({ code }) => code === `node.stopped.${name}`)
  return problem && `${problem.message}; ${problem.hint}`
}

/**
 * Whether a machine's k3s or k0s may start only with the backup's settings. This server is awaited until a server
 * reports an error, because the preview compares its running version with the backup's.
 */
function mayNeedSettings({ stage, path }: StatusNode, status: StatusDocument): boolean {
  if (stage !== 'distributing') return false
  if (path !== 'self') return true
  return status.nodes.some((node) => node.role === 'server' && errorOfMachine(node, status) !== undefined)
}

export class RecoveryProgress {
  readonly #client: DaemonClient
  readonly #context: Context
  readonly #timeoutMs: number
  /** Counts how many polls have produced each progress message, so that each message is printed only once. */
  readonly #pollCounts = new Map<string, number>()

  constructor(client: DaemonClient, context: Context, timeoutMs: number) {
    this.#client = client
    this.#context = context
    this.#timeoutMs = timeoutMs
  }

  /**
   * Sends a command that changes the plan, and waits until the change has replicated to the server that the CLI uses.
   */
  async commit(send: () => Promise<unknown>): Promise<void> {
    const planIndex = async () => (await this.#client.status()).cluster.planIndex
    const previous = await planIndex()
    await send()
    await this.#waitOrThrow(async () =>
      (await planIndex()) === previous
        ? [{ what: 'this server', why: 'it has not received the change' }]
        : [],
    )
  }

  /** Waits until the new cluster can take the backup's settings, or has begun a restore. */
  async untilFormed(): Promise<void> {
    // Fail at once if no daemon runs.
    await this.#client.status()
    await this.#untilSettled((status) =>
      unreadyMachines(status).filter((node) => !mayNeedSettings(node, status)),
    )
  }

  /** Waits until the new cluster can begin a restore, or has begun one. */
  untilReady(): Promise<void> {
    return this.#untilSettled(unreadyMachines)
  }

  /** Waits until no rollout runs, and no machine is awaited. */
  async #untilSettled(awaited: (status: StatusDocument) => StatusNode[]): Promise<void> {
    await this.#waitOrThrow(async () => {
      const status = await this.#client.status()
      const { rollout, restore } = status
      if (restore !== undefined) return []
      if (rollout?.kind === 'distribution' && rollout.state === 'halted') {
        throw new CliError(
          'MUSTER_E_REFUSED',
          `the rollout of the settings has halted: ${rollout.reason}`,
          'undo the settings change with `muster rollout rollback --settings`. Then run `muster snapshot recover --keep-settings` to restore the backup without its settings',
        )
      }

      if (rollout?.state === 'running' && rollout.isDeferred !== true) {
        return [
          { what: 'the rollout', why: 'it changes one machine at a time' },
          ...rollout.nodes.flatMap(({ name, state }) =>
            state === 'done' ? [] : { what: `the rollout on ${name}`, why: state },
          ),
        ]
      }

      return awaited(status).map((node) => ({
        what: `the machine ${node.name}`,
        why: errorOfMachine(node, status) ?? 'it is not ready',
      }))
    })
  }

  /** Waits until all machines, volumes and apps work. After a timeout, returns those that still do not work. */
  untilRecovered(): Promise<UnrestoredItem[]> {
    const runId = randomUUID()
    return this.#pollUntilDone(2, async () => {
      const { state, waiting } = await this.#client.routes(RECOVERY_ROUTES).recoveryProgress({ run: runId })
      if (state === 'cancelled') {
        throw new CliError(
          'MUSTER_E_REFUSED',
          'the restore was cancelled',
          'see `muster history`, and run the command again',
        )
      }
      return state === 'running' ? waiting : [...(await this.#awaitedVolumes()), ...waiting]
    })
  }

  /** Lists the volumes that disaster recovery cannot restore automatically, each with the reason. */
  async unrestoredData(): Promise<UnrestoredItem[]> {
    if (!hasKubernetes(await this.#client.status())) return []
    const volumes = this.#client.routes(VOLUME_ROUTES)
    const listed = await volumes.localVolumes({})
    const deleted = await volumes.deletedClaims()

    const unknown = (reason: string): UnrestoredItem => ({ what: UNKNOWN_VOLUMES, why: reason })
    if (!listed.ok) return [unknown(listed.message)]
    if (!deleted.ok) return [unknown(deleted.message)]

    return [
      ...listed.unsaved.map(({ name, why: reason }) => ({
        what: `the data of ${name}`,
        why: `muster does not back it up: ${reason}`,
      })),
      ...deleted.claims.map((claim) => ({
        what: `the volume ${claim}`,
        why: `the datastore backup does not contain its claim; apply its app, and run \`muster volume restore ${claim}\``,
      })),
      ...deleted.silent.map(({ name, why: reason }) => unknown(`${name}: ${reason}`)),
    ]
  }

  async #awaitedVolumes(): Promise<Pending[]> {
    if (!hasKubernetes(await this.#client.status())) return []
    const listed = await this.#client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' })
    if (!listed.ok) return [{ what: 'the volumes', why: listed.message }]
    return listed.volumes.flatMap(
      ({ claim, machine, isAlive, isAwaitingRestore, restoreError, order }): Pending[] => {
        const what = `the volume ${claim}`
        if (order !== null) return [{ what, why: order.progress, isBusy: true }]
        if (restoreError) return [{ what, why: `${restoreError.message}; ${restoreError.hint}` }]
        if (isAwaitingRestore) return [{ what, why: 'its restore has not begun' }]
        return isAlive
          ? []
          : [{ what, why: `it is on ${machine}, which is gone; see \`muster volume list ${claim}\`` }]
      },
    )
  }

  #print({ what, why: reason, isBusy }: Pending): void {
    const printAfter = (rounds: number, line: string): void => {
      this.#pollCounts.set(line, (this.#pollCounts.get(line) ?? 0) + 1)
      if (this.#pollCounts.get(line) === rounds) this.#context.printNote(line)
    }

    if (!isBusy) printAfter(1, `Waiting for ${what}.`)
    printAfter(isBusy ? 1 : POLLS_BEFORE_ERROR, `Waiting for ${what}: ${reason}`)
  }

  async #waitOrThrow(listPending: () => Promise<readonly Pending[]>): Promise<void> {
    const stillPending = await this.#pollUntilDone(1, listPending)
    if (stillPending.length > 0) {
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        ['timed out waiting for:', ...missingLines(stillPending)].join('\n'),
        'see `muster status`, and run the command again',
      )
    }
  }

  /**
   * Polls `listPending` until it returns an empty list `rounds` times in a row. If there is no progress within the
   * timeout, returns the machines, volumes or apps that are still pending.
   */
  #pollUntilDone(rounds: number, listPending: () => Promise<readonly Pending[]>): Promise<UnrestoredItem[]> {
    const { io } = this.#context
    const finished = new Set<string>()
    let deadline = io.timeout(this.#timeoutMs)
    let previous: readonly Pending[] = []
    let cleanPolls = 0

    const check = (waiting: readonly Pending[]): UnrestoredItem[] | typeof KEEP_WAITING => {
      cleanPolls = waiting.length === 0 ? cleanPolls + 1 : 0
      if (cleanPolls === rounds) return []
      for (const item of waiting) this.#print(item)

      // Restart the timeout on progress, which is a finished volume transfer, or a machine or app becoming ready for
      // the first time. Becoming ready again does not count, so that a crash loop cannot prolong the wait.
      for (const { what, isBusy } of previous) {
        if (waiting.some((pending) => pending.what === what)) continue
        if (isBusy || !finished.has(what)) deadline = io.timeout(this.#timeoutMs)
        finished.add(what)
      }

      if (deadline.aborted && cleanPolls === 0 && !waiting.some(({ isBusy }) => isBusy)) return [...waiting]
      previous = waiting
      return KEEP_WAITING
    }

    return waitFor({
      request: listPending,
      intervalMs: POLL_INTERVAL_MS,
      check,
      onFailure: (error) => check([{ what: 'the daemon', why: error.message }]),
    })
  }
}
