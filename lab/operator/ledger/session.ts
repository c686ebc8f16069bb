/** The operator's terminal in a ledger run. It types commands, waits for conditions, and feeds the oracle. */
import type { StatusDocument } from '../../../src/core/status/status.ts'
import type { ExecResult, LabHost } from '../../machines/host.ts'
import { until } from '../../machines/until.ts'
import type { LabView } from '../../machines/view.ts'
import { describeView } from '../../machines/watch.ts'
import { BUG, loggedFailures } from '../bugs.ts'
import { Transcript } from '../transcript.ts'
import { AppLog } from './app.ts'
import { EMPTY_LEDGER, type Ledger, type LedgerEvent, type Row, record } from './oracle.ts'
import type { LedgerSite } from './site.ts'

/** The timeout of each wait and command, which is generous even for a busy host. */
export const TIMEOUT_MS = 600_000
const LOG_POLL_MS = 200
/** The rows that the app writes at most in the 30 seconds that a failover may lack after a power cut. */
const FAILOVER_ROWS_MAX = 60

/** The cluster has broken a promise. Any other error, such as a timeout, means that the run could not continue. */
export class Violation extends Error {
  override readonly name = 'Violation'
}

export class Session {
  readonly site: LedgerSite
  readonly transcript: Transcript
  /** The machine that has acknowledged the latest row. */
  writer: LabHost | null = null
  /** The number of rows that were ever acknowledged. */
  acknowledged = 0
  readonly #logs: readonly AppLog[]
  readonly #timer: NodeJS.Timeout
  readonly #violations: string[] = []
  #ledger: Ledger = EMPTY_LEDGER

  constructor(site: LedgerSite, onLine: (line: string) => void) {
    this.site = site
    this.transcript = new Transcript(onLine)
    this.#logs = site.hosts.map((host) => new AppLog(host))
    this.#timer = setInterval(() => this.#readLogs(), LOG_POLL_MS)
  }

  close(): void {
    clearInterval(this.#timer)
  }

  /** The oracle's state, including everything that the app has logged so far. */
  get ledger(): Ledger {
    this.#readLogs()
    return this.#ledger
  }

  /** The rows that a current standby copy contains. */
  get rowsInStandbyCopy(): readonly Row[] {
    return this.ledger.rows.slice(0, -FAILOVER_ROWS_MAX)
  }

  /** Cuts a machine's power without a warning. If the app runs there, it may fail over. */
  async cutPower(host: LabHost): Promise<void> {
    await this.site.powerOff(host)
    const { rows } = this.ledger
    if (this.writer === host)
      this.record({ kind: 'failover-allowed', mayLack: rows.slice(-FAILOVER_ROWS_MAX) })
  }

  record(event: LedgerEvent): void {
    this.#ledger = record(this.#ledger, event)
  }

  /** @throws Violation if there are any, or if the oracle or a command has found one meanwhile */
  check(violations: readonly string[] = []): void {
    const all = [...violations, ...this.ledger.violations, ...this.#violations]
    if (all.length > 0) throw new Violation(all.join('\n'))
  }

  checkDaemonLogs(): void {
    this.check(loggedFailures(this.site.hosts))
  }

  /** Runs a command, and notes it with its output. A command whose machine loses its power fails. */
  async type(host: LabHost, words: readonly string[], timeoutMs = TIMEOUT_MS): Promise<ExecResult> {
    this.transcript.note(`${host.name}$ muster ${words.join(' ')}`)
    const result = await this.site
      .muster(host, words, timeoutMs)
      .catch((error: unknown) => ({ exitCode: -1, stdout: '', stderr: String(error) }))

    const stdout = words.includes('--json') && result.exitCode === 0 ? '' : result.stdout
    const output = `${result.stderr}\n${stdout}`.trim().replace(/muster1\w+/g, 'TOKEN')
    this.transcript.note(`→ ${result.exitCode} ${output.replaceAll('\n', '\n          ')}`)
    if (BUG.test(output)) this.#violations.push(`muster ${words.join(' ')} printed a bug`)
    return result
  }

  /** Repeats a command that changes nothing until a server answers it, and returns its output. */
  ask(words: readonly string[]): Promise<string> {
    return this.until(`muster ${words.join(' ')}`, async () => {
      const { exitCode, stdout, stderr } = await this.site.muster(await this.server(), words, TIMEOUT_MS)
      if (exitCode !== 0) throw new Error(`${stdout}${stderr}`)
      return stdout
    })
  }

  /** Returns a server that is ready, if possible none of `avoided`. */
  server(avoided: readonly (LabHost | undefined)[] = []): Promise<LabHost> {
    return this.until('a server is ready', (view) => {
      const servers = this.hostsWhere(view, ({ self }) => self.role === 'server' && self.stage === 'ready')
      return servers.find((host) => !avoided.includes(host)) ?? servers[0]
    })
  }

  hostsWhere(view: LabView, test: (status: StatusDocument) => boolean): LabHost[] {
    return this.site.hosts.filter(({ index }) => {
      const status = view.get(index)
      return status !== undefined && test(status)
    })
  }

  /** Waits for a condition, but throws as soon as there is a violation. */
  async until<T>(
    what: string,
    look: (view: LabView) => T | Promise<T>,
    timeoutMs = TIMEOUT_MS,
  ): Promise<Exclude<T, null | undefined | false>> {
    const violated = new AbortController()
    let view: LabView = new Map()
    const poll = async (): Promise<T> => {
      try {
        this.check()
        view = await this.site.view()
        return await look(view)
      } catch (error) {
        if (error instanceof Violation) violated.abort(error)
        throw error
      }
    }
    const options = { timeoutMs, everyMs: 1_000, signal: violated.signal, describe: () => describeView(view) }
    return until(what, poll, options).catch((error: unknown) => {
      throw violated.signal.reason ?? error
    })
  }

  #readLogs(): void {
    for (const log of this.#logs) {
      for (const event of log.read()) {
        if (event.kind === 'read') {
          this.transcript.note(`the app starts on ${log.host.name} with ${event.rows.length} rows`)
        } else {
          this.writer = log.host
          this.acknowledged += 1
        }
        this.record(event)
      }
    }
  }
}
