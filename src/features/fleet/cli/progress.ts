/** Prints one line per event on stderr. A terminal also gets a live summary of the wave. */
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { detectTerminal, truncateText } from '../../../cli/terminal/terminal.ts'
import { durationText } from '../../../host/api/status-text.ts'
import type { SiteState } from '../core/site-state.ts'

export const formatStateCounts = (states: readonly string[]): string =>
  [...Map.groupBy(states, (state) => state)]
    .map(([state, { length }]) => `${length} ${state === 'differs' && length > 1 ? 'differ' : state}`)
    .join(', ')

export class Progress {
  readonly #io: Context['io']
  readonly #lastLines = new Map<string, string>()
  readonly #sites = new Map<string, SiteState>()
  #wave: { readonly title: string; readonly names: readonly string[]; readonly soakMs: number } | null = null

  constructor({ io }: Context) {
    this.#io = io
  }

  begin(title: string, names: readonly string[], soakMs: number): void {
    this.#wave = { title, names, soakMs }
    this.#write(`${sanitizeText(title)} starts\n`)
  }

  end(): void {
    const summary = this.#summary()
    this.#wave = null
    this.#write(`${summary}\n`)
  }

  update(site: SiteState): void {
    const { name, phase, problem } = site
    const previous = this.#sites.get(name)
    this.#sites.set(name, site)

    const isQuiet =
      phase === 'current' || phase === 'differs' || (phase === 'passed' && previous?.phase === 'current')
    // The text of a scheduled rollout has the machine's local time, which is not news every minute.
    const isStillScheduled = site.rollout?.state === 'scheduled' && previous?.rollout?.state === 'scheduled'
    const isNew =
      phase !== previous?.phase ||
      (phase !== 'offline' && !isStillScheduled && problem?.reason !== previous.problem?.reason)

    if (this.#wave === null || isQuiet || !isNew) this.#write('')
    else this.note(name, problem === null ? phase : `${phase}: ${problem.reason}`)
  }

  note(site: string, text: string): void {
    if (this.#lastLines.get(site) === text) return
    this.#lastLines.set(site, text)
    this.#write(`  ${site}: ${withClusterOption(sanitizeText(text), site)}\n`)
  }

  warn(text: string): void {
    this.#write(`warning: ${sanitizeText(text)}\n`)
  }

  #summary(): string {
    if (this.#wave === null) return ''
    const { title, names, soakMs } = this.#wave
    const sites = names.flatMap((name) => this.#sites.get(name) ?? [])
    const remainingMs = sites
      .filter(({ phase }) => phase === 'soaking')
      .map(({ soak }) => soakMs - soak.steadyMs)
    const soakNote =
      remainingMs.length === 0 ? '' : `; ${durationText(Math.max(...remainingMs))} of the soak left`
    return sanitizeText(`${title}: ${formatStateCounts(sites.map(({ phase }) => phase))}${soakNote}`)
  }

  #write(lines: string): void {
    const { stderr, env } = this.#io
    const isLive = stderr.isTTY === true && env.TERM !== 'dumb'
    stderr.write(
      isLive
        ? `\r\x1b[K${lines}${truncateText(this.#summary(), detectTerminal(stderr, env).width - 1)}`
        : lines,
    )
  }
}
