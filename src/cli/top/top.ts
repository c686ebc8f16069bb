import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError } from '../../host/api/errors.ts'
import { type Context, type SocketOption, withSocket } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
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
It changes nothing. Traffic is what WireGuard counts between the machine that answers and each other one. For a log, use
\`muster status --watch\`.

Keys:
${KEY_HELP.map(([keys, does]) => `  ${keys.padEnd(28)}${does}`).join('\n')}

Exit codes: 0 fine, 1 it failed, 2 wrong usage, 3 no daemon answers.`

export function addTop(program: Command, context: Context): void {
  withSocket(program.command('top'))
    .summary('watch the cluster live: machines, datastore, rollout, problems')
    .description(
      'Shows the cluster live: machines with their traffic, datastore, rollout, problems, history.',
    )
    .addHelpText('after', HELP)
    .action((options: SocketOption) => top(options, context))
}

async function top(options: SocketOption, context: Context): Promise<void> {
  const { io } = context
  if (io.stdin.isTTY !== true || io.stdout.isTTY !== true)
    throw new UsageError('there is no terminal to draw on', 'use `muster status --watch`')
  const client = context.connect(options)
  // A missing daemon is reported before the screen is taken over.
  const status = await client.status()
  await new Top(client, context, status).run()
}

class Top {
  readonly #client: DaemonClient
  readonly #io: Context['io']
  readonly #isDumb: boolean
  #seen: TopData
  #state: TopState = INITIAL_STATE
  /** The plan's index then. */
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
      silence: null,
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
    // 0: unknown to the terminal.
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
        this.#seen = { ...this.#seen, silence: plain(`${status.message}; ${status.hint}`) }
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
          silence: null,
        }
        last = counted
      }
      // A dumb terminal prints each drawing below the last one: only for changes.
      const { status: latest, silence, log } = this.#seen
      const news = this.#isDumb ? JSON.stringify([withoutAges(latest), silence, log.at(-1)]) : null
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

  /** It is long, so it is only fetched when the plan has changed. */
  async #historyFor({ cluster }: StatusDocument, leaving: AbortSignal): Promise<readonly HistoryEntry[]> {
    if (this.#historyOf === cluster.planIndex) return this.#seen.history
    const history = await this.#orElse(() => this.#client.history(leaving), null)
    if (history === null) return this.#seen.history
    this.#historyOf = cluster.planIndex
    return plainly(history)
  }

  /** A daemon of another release may not know the route, and a restarting one answers the next time. */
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
