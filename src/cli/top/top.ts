/** Implements `muster top`: polls the daemon, handles keys and redraws the screen. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError } from '../../host/api/errors.ts'
import { type Context, type SocketOption, withSocket } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { formatLogLine } from '../logs.ts'
import { statusOrUnavailable } from '../status/daemon-unavailable.ts'
import { comparableOverview } from '../status/watch.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { detectTerminal } from '../terminal/terminal.ts'
import { findSelectedNode, INITIAL_STATE, KEY_HELP, stateAfterKey, type TopState } from './keys.ts'
import { type ScreenSize, screenLines, scrollRange } from './screen.ts'
import { computeRates, type TopData, type TrafficCounters } from './top-data.ts'

const POLL_INTERVAL_MS = 1_000
const LOG_LINES_MAX = 2_000
const INITIAL_LOG_LINES = 200

const HELP = `
This view is read-only. The traffic columns show the WireGuard traffic between the machine you are connected to and each
other machine. For output that you can save to a file, use \`muster status --watch\`.

Keys:
${KEY_HELP.map(([keys, action]) => `  ${keys.padEnd(28)}${action}`).join('\n')}

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addTop(program: Command, context: Context): void {
  withSocket(program.command('top'))
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show a live view of the cluster in the terminal')
    .description(
      'Shows a live view of the machines, their traffic, the datastore, rollouts, problems and history.',
    )
    .addHelpText('after', HELP)
    .action((options: SocketOption) => runTop(options, context))
}

async function runTop(options: SocketOption, context: Context): Promise<void> {
  const { io } = context
  if (io.stdin.isTTY !== true || io.stdout.isTTY !== true) {
    throw new UsageError('there is no terminal, which `muster top` requires', 'use `muster status --watch`')
  }

  const client = context.connect(options)
  // Fetch the status before switching to full-screen mode, so that an unreachable daemon causes a normal error message.
  const status = await client.status()
  await new TopSession(client, context, status).run()
}

class TopSession {
  readonly #client: DaemonClient
  readonly #io: Context['io']
  readonly #isDumb: boolean
  #data: TopData
  #state: TopState = INITIAL_STATE
  /** The plan index at which the history was last fetched. */
  #historyPlanIndex: number | null = null
  #followedLog: { readonly id: string; readonly end: AbortController } | null = null
  #draw: (lines: readonly string[]) => void = () => undefined

  constructor(client: DaemonClient, { io, cluster }: Context, status: StatusDocument) {
    this.#client = client
    this.#io = io
    this.#isDumb = io.env.TERM === 'dumb'
    this.#data = {
      status: sanitizeDeep(status),
      health: null,
      isRemote: cluster() !== null,
      daemonError: null,
      history: [],
      traffic: [],
      rates: new Map(),
      log: [],
    }
  }

  async run(): Promise<void> {
    const quit = new AbortController()
    const stopSignal = AbortSignal.any([this.#io.stopSignal(), quit.signal])
    const screen = await this.#io.openFullScreen(
      {
        onKey: (key) => {
          const nextState = stateAfterKey(
            this.#state,
            key,
            scrollRange(this.#data, this.#state, this.#screenSize()),
          )
          if (nextState === null) return quit.abort()
          this.#state = nextState
          this.#followLog()
          this.#redraw()
        },
        onRedraw: () => this.#redraw(),
      },
      this.#isDumb,
    )

    this.#draw = screen.draw
    this.#redraw()

    try {
      await this.#pollLoop(stopSignal)
    } finally {
      this.#followedLog?.end.abort()
      screen.close()
    }
  }

  #screenSize(): ScreenSize {
    const { stdout, env, now } = this.#io
    // A terminal that does not know its size reports 0 rows.
    return { rows: stdout.rows || 24, terminal: detectTerminal(stdout, env), now: now() }
  }

  #redraw(): void {
    this.#draw(screenLines(this.#data, this.#state, this.#screenSize()))
  }

  async #pollLoop(stopSignal: AbortSignal): Promise<void> {
    let previousSample: TrafficSample | null = null
    let drawnFingerprint = ''
    while (!stopSignal.aborted) {
      const status = await statusOrUnavailable(this.#client, stopSignal)
      if (status === null) return
      if (status instanceof Error) {
        this.#data = { ...this.#data, daemonError: sanitizeText(`${status.message}; ${status.hint}`) }
      } else {
        const [sample, history, health]: [TrafficSample, readonly HistoryEntry[], TopData['health']] =
          await Promise.all([
            this.#sampleTraffic(previousSample, stopSignal),
            this.#fetchHistory(status, stopSignal),
            this.#orElse(() => this.#client.health(stopSignal), null),
          ])
        this.#data = {
          ...this.#data,
          ...sample,
          status: sanitizeDeep(status),
          health: sanitizeDeep(health),
          history,
          daemonError: null,
        }
        previousSample = sample
      }

      // With TERM=dumb, each redraw appends a full screen of text, so redraw only if the data has changed.
      const { status: latestStatus, health: latestHealth, daemonError, log } = this.#data
      const fingerprint = this.#isDumb
        ? JSON.stringify([comparableOverview(latestStatus, latestHealth), daemonError, log.at(-1)])
        : null
      if (fingerprint !== drawnFingerprint) this.#redraw()
      drawnFingerprint = fingerprint ?? ''
      await sleep(POLL_INTERVAL_MS, undefined, { signal: stopSignal }).catch(() => undefined)
    }
  }

  async #sampleTraffic(
    previousSample: TrafficSample | null,
    stopSignal: AbortSignal,
  ): Promise<TrafficSample> {
    const atMs = performance.now()
    const traffic = await this.#orElse(() => this.#client.traffic(stopSignal), [])
    const rates =
      previousSample === null
        ? new Map()
        : computeRates(previousSample.traffic, traffic, (atMs - previousSample.atMs) / 1_000)
    return { atMs, traffic, rates }
  }

  /** Returns the history, which is large and therefore only fetched when the plan has changed. */
  async #fetchHistory(
    { cluster }: StatusDocument,
    stopSignal: AbortSignal,
  ): Promise<readonly HistoryEntry[]> {
    if (this.#historyPlanIndex === cluster.planIndex) return this.#data.history

    const history = await this.#orElse(() => this.#client.history(stopSignal), null)
    if (history === null) return this.#data.history
    this.#historyPlanIndex = cluster.planIndex
    return sanitizeDeep(history)
  }

  /** Returns a fallback if a request fails, because the daemon may be restarting or too old to know the route. */
  async #orElse<T>(request: () => Promise<T>, fallback: T): Promise<T> {
    try {
      return await request()
    } catch (error) {
      if (errorCode(error) !== null) return fallback
      throw error
    }
  }

  /** Starts streaming the selected machine's log when the log view opens, and stops when the view closes. */
  #followLog(): void {
    const { nodes } = this.#data.status
    const id = this.#state.view === 'log' ? findSelectedNode(this.#state, nodes)?.id : undefined
    if (id === this.#followedLog?.id) return

    this.#followedLog?.end.abort()
    this.#followedLog = id === undefined ? null : { id, end: new AbortController() }
    this.#data = { ...this.#data, log: [] }
    if (this.#followedLog !== null) void this.#readLog(this.#followedLog.id, this.#followedLog.end.signal)
  }

  async #readLog(node: string, stopSignal: AbortSignal): Promise<void> {
    const query = { node, of: 'all', lines: INITIAL_LOG_LINES, follow: '1' } as const

    const appendLine = (line: string): void => {
      if (stopSignal.aborted) return
      this.#data = { ...this.#data, log: [...this.#data.log, line].slice(-LOG_LINES_MAX) }
    }

    const { terminal } = this.#screenSize()
    try {
      for await (const line of this.#client.logs(query, stopSignal)) {
        appendLine(formatLogLine(line, true, terminal))
      }
      appendLine(terminal.faint('the machine no longer answers; press l twice to ask again'))
    } catch (error) {
      const hint = error instanceof DaemonApiError ? `; ${error.hint}` : ''
      appendLine(terminal.bad(sanitizeText(`${errorText(error)}${hint}`)))
    }
    this.#redraw()
  }
}

interface TrafficSample extends Pick<TopData, 'rates'> {
  readonly atMs: number
  readonly traffic: TrafficCounters
}
