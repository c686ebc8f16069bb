/** Records each site's state, and prints one line per event on stderr. A terminal also gets a live summary of the wave. */
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { terminalOf, truncated } from '../../../cli/terminal/terminal.ts'
import { durationText } from '../../../host/api/status-text.ts'

/** A site's entry in the JSON output. */
export interface SiteReport {
  readonly name: string
  readonly wave: string
  state: 'offline' | 'differs' | 'applying' | 'current' | 'waiting' | 'soaking' | 'passed' | 'failed'
  differences: readonly string[]
  /** Whether this run has begun to send a change. */
  changed: boolean
  reason: string | null
  hint: string | null
}

export const countsText = (reports: readonly SiteReport[]): string =>
  [...Map.groupBy(reports, ({ state }) => state)]
    .map(([state, { length }]) => `${length} ${state === 'differs' && length > 1 ? 'differ' : state}`)
    .join(', ')

export class Progress {
  readonly #io: Context['io']
  readonly #lastLines = new Map<string, string>()
  #wave: { readonly title: string; readonly reports: readonly SiteReport[] } | null = null
  #soak = ''

  constructor({ io }: Context) {
    this.#io = io
  }

  begin(title: string, reports: readonly SiteReport[]): void {
    this.#wave = { title, reports }
    this.#write(`${plain(title)} starts\n`)
  }

  end(): void {
    this.#soak = ''
    const summary = this.#summary()
    this.#wave = null
    this.#write(`${summary}\n`)
  }

  set(
    report: SiteReport,
    state: SiteReport['state'],
    reason: string | null = null,
    hint: string | null = null,
  ): void {
    const isQuiet =
      state === 'current' || state === 'differs' || (state === 'passed' && report.state === 'current')
    const isNew = state !== report.state || (state !== 'offline' && reason !== null)
    Object.assign(report, { state, reason, hint: hint && withClusterOption(hint, report.name) })
    if (this.#wave !== null && isNew && !isQuiet)
      this.note(report.name, reason === null ? state : `${state}: ${reason}`)
    else this.#write('')
  }

  note(site: string, text: string): void {
    if (this.#lastLines.get(site) === text) return
    this.#lastLines.set(site, text)
    this.#write(`  ${site}: ${withClusterOption(plain(text), site)}\n`)
  }

  showSoak(leftMs: number): void {
    this.#soak = `; ${durationText(Math.max(0, leftMs))} of the soak left`
    this.#write('')
  }

  #summary(): string {
    return this.#wave === null
      ? ''
      : plain(`${this.#wave.title}: ${countsText(this.#wave.reports)}${this.#soak}`)
  }

  #write(lines: string): void {
    const { stderr, env } = this.#io
    const isLive = stderr.isTTY === true && env.TERM !== 'dumb'
    stderr.write(
      isLive ? `\r\x1b[K${lines}${truncated(this.#summary(), terminalOf(stderr, env).width - 1)}` : lines,
    )
  }
}
