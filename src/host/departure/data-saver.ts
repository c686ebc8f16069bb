/**
 * Has the features check the data on a leaving machine, and copy it elsewhere (rule 33 of docs/protocol.md). Copying can
 * take hours, so it runs in the background for as long as a daemon keeps asking for its result.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { aborted } from 'node:util'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { DRAIN_TTL_MS } from '../../core/departure-drain.ts'
import {
  DATA_TEXT_MAX,
  type DepartingData,
  type Departure,
  worstFirst,
} from '../../core/membership/departure-data.ts'
import type { DepartureProgress } from '../../core/status/health.ts'
import { handleCall, type PeerCallHandler } from '../net/rpc/call.ts'
import { PeerCallError } from '../net/rpc/protocol.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import { DATA_CALL, DATA_ITEMS_MAX, type DataReport, type DataRequest } from './data-call.ts'
import { previewSignedDeparture } from './drain-call.ts'

/** The hooks of a feature that stores data on machines. */
export interface DataOwner {
  /** Describes the feature's data on a machine that is about to leave. It changes nothing. */
  departingData?(departure: Departure, signal: AbortSignal): Promise<DepartingData[]>
  /** Copies the pending data off the drained machine, and then describes the data again. */
  saveDepartingData?(
    departure: Departure,
    signal: AbortSignal,
    onProgress: (progress: string) => void,
  ): Promise<DepartingData[]>
}

export interface DataSaverOptions {
  readonly driver: Pick<CoreDriver, 'status' | 'previewDeparture'>
  readonly owners: readonly DataOwner[]
}

const CHECK_TIMEOUT_MS = 30_000
/** The check for an unreachable machine only informs, so it must not delay the machine's removal for long. */
const UNREACHABLE_CHECK_TIMEOUT_MS = 10_000
/** Limits the wait for a machine's next message, because only the leader receives heartbeats from every machine. */
const DETECTION_TIMEOUT_MS = 10_000
const DETECTION_POLL_INTERVAL_MS = 250
/** How long a request waits for the result. This keeps the caller within the RPC rate limit. */
const ANSWER_TIMEOUT_MS = 3_000

type EndedReport = Extract<DataReport, { state: 'ended' }>

interface SaveJob {
  /** The command's kind and the drain, which the result is valid for. */
  readonly purpose: string
  readonly result: Promise<EndedReport>
  readonly abortController: AbortController
  readonly expiry: NodeJS.Timeout
  progress(): string
}

export class DataSaver {
  readonly peerCall: PeerCallHandler = handleCall(DATA_CALL, async (request, _signal, from) => [
    await this.handleRequest(request, from),
  ])
  readonly #options: DataSaverOptions
  readonly #jobs = new Map<NodeId, SaveJob>()

  constructor(options: DataSaverOptions) {
    this.#options = options
  }

  async handleRequest(request: DataRequest, from: NodeId): Promise<DataReport> {
    const { kind, node, save } = request
    const departure = this.#departureOf(request, from)
    if (save === null || !departure.isReachable) {
      if (save !== null) this.#end(node)
      return await this.#check(request, from)
    }

    this.#authorise(request, from)
    const purpose = `${kind} ${save.drain}`
    if (this.#jobs.get(node)?.purpose !== purpose) this.#end(node)
    const job = this.#jobs.get(node) ?? this.#start(departure, purpose)
    job.expiry.refresh()

    const report = await Promise.race([job.result, sleep(ANSWER_TIMEOUT_MS, null, { ref: false })])
    // Another request may have ended the job. A result is used once, because the data changes afterwards.
    if (report === null || this.#jobs.get(node) !== job) {
      return { state: 'running', progress: job.progress().slice(0, DATA_TEXT_MAX) }
    }
    this.#end(node)
    return await this.#recheckIfFailed(report, request, from)
  }

  progress(): DepartureProgress[] {
    return [...this.#jobs].map(([node, job]) => ({ node, text: `muster is ${job.progress()}` }))
  }

  stop(): void {
    for (const node of this.#jobs.keys()) this.#end(node)
  }

  #departureOf({ kind, node }: DataRequest, from: NodeId): Departure {
    const machine = this.#options.driver.status().nodes.find(({ id }) => id === node)
    if (machine === undefined) {
      throw new PeerCallError('MUSTER_E_REFUSED', 'it does not know that machine', 'see `muster node list`')
    }
    return {
      kind,
      node,
      name: machine.name,
      isReachable: kind !== 'revoke' && (machine.alive || from === node),
    }
  }

  /** Anyone with the token can become an agent, so an agent needs an operator's command for any machine but itself. */
  #authorise({ node, save }: DataRequest, from: NodeId): void {
    const { driver } = this.#options
    if (from === node || driver.status().nodes.some(({ id, role }) => id === from && role === 'server'))
      return

    const preview = save?.signed && previewSignedDeparture(driver, save.signed, from)
    if (preview?.machines.some(({ id }) => id === node)) return
    throw new PeerCallError(
      'MUSTER_E_REFUSED',
      'only a server or an operator’s command may have another machine’s data copied',
      'run the command on a server',
    )
  }

  async #check(request: DataRequest, from: NodeId): Promise<DataReport> {
    const departure = this.#departureOf(request, from)
    const signal = AbortSignal.timeout(
      departure.isReachable ? CHECK_TIMEOUT_MS : UNREACHABLE_CHECK_TIMEOUT_MS,
    )
    const report = await this.#collect(departure, signal, (owner) => owner.departingData?.(departure, signal))
    return await this.#recheckIfFailed(report, request, from)
  }

  /** Checks the data again if the machine has become unreachable since the report was started. */
  async #recheckIfFailed(report: EndedReport, request: DataRequest, from: NodeId): Promise<DataReport> {
    const hasFailedMeanwhile = report.isReachable && !this.#departureOf(request, from).isReachable
    return hasFailedMeanwhile ? await this.#check(request, from) : report
  }

  /** Waits for the machine's next message, or until the cluster has detected its failure. */
  async #untilSeenOrUnreachable(node: NodeId, signal: AbortSignal): Promise<void> {
    const startedAt = performance.now()
    while (!signal.aborted) {
      const waitedMs = performance.now() - startedAt
      const machine = this.#options.driver.status().nodes.find(({ id }) => id === node)
      if (!machine?.alive || (machine.lastSeenMs ?? Infinity) <= waitedMs) return
      if (waitedMs >= DETECTION_TIMEOUT_MS) return
      await sleep(DETECTION_POLL_INTERVAL_MS)
    }
  }

  #start(departure: Departure, purpose: string): SaveJob {
    const abortController = new AbortController()
    const { signal } = abortController
    let progress = `checking the data on ${departure.name}`
    const onProgress = (text: string): void => {
      progress = text
    }

    const job: SaveJob = {
      purpose,
      abortController,
      progress: () => progress,
      expiry: setTimeout(() => this.#end(departure.node), DRAIN_TTL_MS).unref(),
      result: this.#collect(
        departure,
        signal,
        (owner) =>
          owner.saveDepartingData?.(departure, signal, onProgress) ??
          owner.departingData?.(departure, signal),
      ),
    }
    this.#jobs.set(departure.node, job)
    return job
  }

  #end(node: NodeId): void {
    const job = this.#jobs.get(node)
    this.#jobs.delete(node)
    clearTimeout(job?.expiry)
    job?.abortController.abort(new Error('the command is no longer waiting'))
  }

  /** Asks all features in parallel. The data of a feature that throws or does not answer in time is unknown. */
  async #collect(
    { node, name, isReachable }: Departure,
    signal: AbortSignal,
    ask: (owner: DataOwner) => Promise<DepartingData[]> | undefined,
  ): Promise<EndedReport> {
    const whenAborted = aborted(signal, signal).then(() => null)
    const lists = this.#options.owners.map(async (owner): Promise<DepartingData[]> => {
      try {
        const data = await Promise.race([ask(owner) ?? [], whenAborted])
        if (data === null) throw signal.reason
        return data
      } catch (error) {
        return [uncheckedData(name, errorText(error))]
      }
    })

    const data = worstFirst((await Promise.all(lists)).flat())
      .slice(0, DATA_ITEMS_MAX)
      .map(({ state, message, hint }) => ({
        state,
        message: message.slice(0, DATA_TEXT_MAX),
        hint: hint.slice(0, DATA_TEXT_MAX),
      }))

    // A machine that has just failed counts as reachable for a few more seconds.
    if (isReachable && data.some(({ state }) => state === 'unknown'))
      await this.#untilSeenOrUnreachable(node, signal)
    return { state: 'ended', isReachable, data }
  }
}

export const uncheckedData = (machine: string, reason: string): DepartingData => ({
  state: 'unknown',
  message: `muster cannot check whether ${machine} has the only copy of some data: ${reason}`,
  hint: 'try again when `muster status` shows a ready server',
})
