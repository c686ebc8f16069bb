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
import { logText } from '../logs.ts'
import { statusOrAway } from '../status/daemon-away.ts'
import { withoutAges } from '../status/watch.ts'
import { plain, plainly } from '../terminal/plain.ts'
import { terminalOf } from '../terminal/terminal.ts'
import { chosenOf, INITIAL_STATE, KEY_HELP, stateAfterKey, type TopState } from './keys.ts'
import { type ScreenSize, screenLines, scrollRange } from './screen.ts'
import { ratesOf, type TopData, type TrafficCounters } from './top-data.ts'

const POLL_MS = 1_000
const LOG_MAX = 2_000
const LOG_FIRST = 200

const HELP = `
This view is read-only. The traffic columns show the WireGuard traffic between the machine you are connected to and each
other machine. For output that you can save to a file, use \`muster status --watch\`.

Keys:
${KEY_HELP.map(([keys, does]) => `  ${keys.padEnd(28)}${does}`).join('\n')}

Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable.`

export function addTop(program: Command, context: Context): void {
  withSocket(program.command('top'))
    .helpGroup(HELP_GROUPS.monitoring)
    .summary('show a live view of the cluster in the terminal')
    .description(
      'Shows a live view of the machines, their traffic, the datastore, rollouts, problems and history.',
    )
    .addHelpText('after', HELP)
    .action((options: SocketOption) => top(options, context))
}

async function top(options: SocketOption, context: Context): Promise<void> {
  const { io } = context
  if (io.stdin.isTTY !== true || io.stdout.isTTY !== true) {
    throw new UsageError('there is no terminal, which `muster top` requires', 'use `muster status --watch`')
  }
  const client = context.connect(options)
  // Fetch the status before switching to full-screen mode, so that an unreachable daemon causes a normal error message.
  const status = await client.status()
  await new Top(client, context, status).run()
}

class Top {
  readonly #client: DaemonClient
  readonly #io: Context['io']
  readonly #isDumb: boolean
  #seen: TopData
  #state: TopState = INITIAL_STATE
  /** The plan index at which the history was last fetched. */
  #historyOf: number | null = null
  #followed: { readonly id: string; readonly end: AbortController } | null = null
  #draw: (lines: readonly string[]) => void = () => undefined

  constructor(client: DaemonClient, { io, cluster }: Context, status: StatusDocument) {
    this.#client = client
    this.#io = io
    this.#isDumb = io.env.TERM === 'dumb'
    this.#seen = {
      status: plainly(status),
      health: null,
      isElsewhere: cluster() !== null,
      daemonError: null,
      history: [],
      traffic: [],
      rates: new Map(),
      log: [],
    }
  }

  async run(): Promise<void> {
    const gone = new AbortController()
    const leaving = AbortSignal.any([this.#io.leaving(), gone.signal])
    const screen = await this.#io.openFullScreen(
      {
        pressed: (key) => {
          const next = stateAfterKey(this.#state, key, scrollRange(this.#seen, this.#state, this.#room()))
          if (next === null) return gone.abort()
          this.#state = next
          this.#followLog()
          this.#show()
        },
        changed: () => this.#show(),
      },
      this.#isDumb,
    )
    this.#draw = screen.draw
    this.#show()
    try {
      await this.#watch(leaving)
    } finally {
      this.#followed?.end.abort()
      screen.close()
    }
  }

  #room(): ScreenSize {
    const { stdout, env, now } = this.#io
    // A terminal that does not know its size reports 0 rows.
    return { rows: stdout.rows || 24, terminal: terminalOf(stdout, env), now: now() }
  }

  #show(): void {
    this.#draw(screenLines(this.#seen, this.#state, this.#room()))
  }

  async #watch(leaving: AbortSignal): Promise<void> {
    let last: Counted | null = null
    let drawnFor = ''
    while (!leaving.aborted) {
      const status = await statusOrAway(this.#client, leaving)
      if (status === null) return
      if (status instanceof Error) {
        this.#seen = { ...this.#seen, daemonError: plain(`${status.message}; ${status.hint}`) }
      } else {
        const [counted, history, health]: [Counted, readonly HistoryEntry[], TopData['health']] =
          await Promise.all([
            this.#count(last, leaving),
            this.#historyFor(status, leaving),
            this.#orElse(() => this.#client.health(leaving), null),
          ])
        this.#seen = {
          ...this.#seen,
          ...counted,
          status: plainly(status),
          health: plainly(health),
          history,
          daemonError: null,
        }
        last = counted
      }
      // With TERM=dumb, each redraw appends a full screen of text, so redraw only if the data has changed.
      const { status: latest, daemonError, log } = this.#seen
      const news = this.#isDumb ? JSON.stringify([withoutAges(latest), daemonError, log.at(-1)]) : null
      if (news !== drawnFor) this.#show()
      drawnFor = news ?? ''
      await sleep(POLL_MS, undefined, { signal: leaving }).catch(() => undefined)
    }
  }

  async #count(last: Counted | null, leaving: AbortSignal): Promise<Counted> {
    const atMs = performance.now()
    const traffic = await this.#orElse(() => this.#client.traffic(leaving), [])
    const rates = last === null ? new Map() : ratesOf(last.traffic, traffic, (atMs - last.atMs) / 1_000)
    return { atMs, traffic, rates }
  }

  /** Returns the history, which is large and therefore only fetched when the plan has changed. */
  async #historyFor({ cluster }: StatusDocument, leaving: AbortSignal): Promise<readonly HistoryEntry[]> {
    if (this.#historyOf === cluster.planIndex) return this.#seen.history
    const history = await this.#orElse(() => this.#client.history(leaving), null)
    if (history === null) return this.#seen.history
    this.#historyOf = cluster.planIndex
    return plainly(history)
  }

  /** Returns a fallback if a request fails, because the daemon may be restarting or too old to know the route. */
  async #orElse<T>(asked: () => Promise<T>, otherwise: T): Promise<T> {
    try {
      return await asked()
    } catch (error) {
      if (errorCode(error) !== null) return otherwise
      throw error
    }
  }

  #followLog(): void {
    const { nodes } = this.#seen.status
    const id = this.#state.view === 'log' ? chosenOf(this.#state, nodes)?.id : undefined
    if (id === this.#followed?.id) return
    this.#followed?.end.abort()
    this.#followed = id === undefined ? null : { id, end: new AbortController() }
    this.#seen = { ...this.#seen, log: [] }
    if (this.#followed !== null) void this.#readLog(this.#followed.id, this.#followed.end.signal)
  }

  async #readLog(node: string, leaving: AbortSignal): Promise<void> {
    const query = { node, of: 'all', lines: LOG_FIRST, follow: '1' } as const

    const add = (line: string): void => {
      if (leaving.aborted) return
      this.#seen = { ...this.#seen, log: [...this.#seen.log, line].slice(-LOG_MAX) }
    }

    const { terminal } = this.#room()
    try {
      for await (const line of this.#client.logs(query, leaving)) add(logText(line, true, terminal))
      add(terminal.faint('the machine no longer answers; press l twice to ask again'))
    } catch (error) {
      const hint = error instanceof DaemonApiError ? `; ${error.hint}` : ''
      add(terminal.bad(plain(`${errorText(error)}${hint}`)))
    }
    this.#show()
  }
}

interface Counted extends Pick<TopData, 'rates'> {
  readonly atMs: number
  readonly traffic: TrafficCounters
}
