/** Runs the waves in order, and halts at the first failure (rule 26 of docs/protocol.md). */
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { CliError } from '../../../cli/framework/errors.ts'
import { failureOf } from '../../../cli/framework/failure.ts'
import { ConfigError, type ConfigIssue } from '../../../config/config-error.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import { NEW_SOAK, type Soak, type SoakRules, soakAfter } from '../core/soak.ts'
import type { Site } from './differences.ts'
import type { Wave } from './folder.ts'
import type { Progress, SiteReport } from './progress.ts'
import { converge, observe, survey } from './site.ts'

/** Each request is a new connection. These limits keep a run near the default connection rate of a rendezvous. */
const READS_MAX = 48
const POLL_MS_PER_SITE = 100
const POLL_MS = 3_000
const CHANGES_MAX = 16
const REBOOT_MS = 5 * 60_000

export interface SiteRun extends Site {
  readonly report: SiteReport
}

export const inState = (sites: readonly SiteRun[], ...states: SiteReport['state'][]): SiteRun[] =>
  sites.filter(({ report }) => states.includes(report.state))

export class WaveRunner {
  /** The distinct mistakes in the folder that have failed a site. */
  readonly mistakes = new Map<string, ConfigIssue>()
  readonly #waves: readonly Wave<SiteRun>[]
  readonly #progress: Progress
  readonly #timeoutMs: number
  readonly #read = limitConcurrency(READS_MAX)
  /** The names of the sites whose latest survey found that the folder's image has already failed there. */
  readonly #needRetry = new Set<string>()

  constructor(waves: readonly Wave<SiteRun>[], timeoutMs: number, progress: Progress) {
    this.#waves = waves
    this.#timeoutMs = timeoutMs
    this.#progress = progress
  }

  survey(sites: readonly SiteRun[]): Promise<void> {
    return this.#each(sites, async (site) => {
      this.#needRetry.delete(site.name)
      const found = await survey(site)
      if ('offline' in found) return this.#progress.set(site.report, 'offline', found.offline)
      site.report.differences = found.lines
      this.#progress.set(site.report, found.lines.length > 0 ? 'differs' : 'current')
    })
  }

  /** Call this after surveying all sites. Returns the wave that did not pass, or null. */
  async run(): Promise<Wave<SiteRun> | null> {
    const lastChanged = this.#waves.findLastIndex(({ sites }) => inState(sites, 'differs').length > 0)
    const hasChanges = lastChanged >= 0
    for (const [index, wave] of this.#waves.entries()) {
      const { name, sites, soakMs } = wave
      const rules = { soakMs, hasChanges, timeoutMs: this.#timeoutMs }
      const hasFailed = (): boolean => inState(sites, 'failed').length > 0
      const [first = wave] = this.#waves
      if (index > 1 && index <= lastChanged) await this.#recheck(first, rules)
      if (index > 1 && inState(first.sites, 'failed').length > 0) return first
      this.#progress.begin(
        `wave ${index + 1} of ${this.#waves.length} (${name})`,
        sites.map(({ report }) => report),
      )
      // The earlier waves may have taken hours.
      if (hasChanges && index > 0) await this.survey(sites)
      const startedAt = performance.now()
      await this.#pass(sites, rules)
      // An offline site may be rebooting into the release of an interrupted run. Give it time to return.
      for (
        let isLast = index >= lastChanged;
        !isLast && !hasFailed() && inState(sites, 'offline').length > 0;
      ) {
        await sleep(pollMsFor(sites, rules))
        isLast = performance.now() - startedAt > Math.min(REBOOT_MS, this.#timeoutMs)
        await this.survey(inState(sites, 'offline'))
        await this.#pass(sites, rules)
      }
      this.#progress.end()
      if (hasFailed() || (index === 0 && inState(sites, 'passed').length === 0)) return wave
    }
    return null
  }

  /** The first wave has run the release for longest, and is the first that a revert reaches. */
  async #recheck(first: Wave<SiteRun>, rules: SoakRules): Promise<void> {
    const sites = inState(first.sites, 'passed')
    this.#progress.begin(
      `recheck of wave 1 (${first.name})`,
      sites.map(({ report }) => report),
    )
    await this.#soak(sites, { ...rules, soakMs: 0 })
    await this.#each(inState(sites, 'passed'), requireCurrent)
    this.#progress.end()
  }

  /**
   * Takes the surveyed sites of a wave to `passed`, unless one of them fails meanwhile. A site that has refused the folder
   * must not keep a revert from the others. Only an image that has already failed in this wave spreads no further.
   */
  async #pass(all: readonly SiteRun[], rules: SoakRules): Promise<void> {
    if (inState(all, 'differs', 'current').length === 0 || all.some(({ name }) => this.#needRetry.has(name)))
      return
    const sites = inState(all, 'differs', 'current', 'passed')
    const steps = [
      () => this.#change(inState(sites, 'differs'), rules),
      () => this.#soak(sites, rules),
      () => this.#each(rules.hasChanges ? sites : [], requireCurrent),
    ]
    for (const step of steps) if (inState(sites, 'failed').length === 0) await step()
  }

  async #change(sites: readonly SiteRun[], rules: SoakRules): Promise<void> {
    const halt = new AbortController()
    setMaxListeners(0, halt.signal)
    const pace = {
      timeout: rules.timeoutMs,
      pollMs: pollMsFor(sites, rules),
      signal: halt.signal,
      limit: limitConcurrency(CHANGES_MAX),
    }
    await Promise.all(
      sites.map(async (site) => {
        this.#progress.set(site.report, 'applying')
        try {
          await converge(site, pace, () => {
            site.report.changed = true
          })
          this.#progress.set(site.report, 'current')
        } catch (error) {
          if (halt.signal.aborted && error instanceof Error && error.name === 'AbortError') return
          halt.abort()
          this.#fail(site, error)
        }
      }),
    )
  }

  /** Sites that have passed stay under observation until the whole wave has passed. */
  async #soak(sites: readonly SiteRun[], rules: SoakRules): Promise<void> {
    const soaks = new Map<SiteRun, { readonly soak: Soak; readonly at: number }>()
    for (; ; await sleep(pollMsFor(sites, rules))) {
      await this.#each(sites, async (site) => {
        const seen = await observe(site)
        const at = performance.now()
        const before = soaks.get(site) ?? { soak: NEW_SOAK, at }
        // In a large wave some request fails in every round. That does not undo a finished soak.
        if (seen.kind === 'unknown' && before.soak.verdict === 'passed') return
        const soak = soakAfter(before.soak, seen, at - before.at, rules)
        soaks.set(site, { soak, at })
        if (soak.verdict === 'failed')
          throw new CliError(
            'MUSTER_E_NOT_REACHED',
            soak.why,
            'see `muster app list`. An app that the folder no longer lists stays until you run `muster app remove NAME`',
          )
        this.#progress.set(site.report, soak.verdict, soak.why || null)
      })
      if (inState(sites, 'failed').length > 0 || inState(sites, 'passed').length === sites.length) return
      this.#progress.showSoak(
        rules.soakMs - Math.min(...[...soaks.values()].map(({ soak }) => soak.steadyMs)),
      )
    }
  }

  async #each(sites: readonly SiteRun[], work: (site: SiteRun) => Promise<void>): Promise<void> {
    await Promise.all(
      sites.map((site) => this.#read(() => work(site)).catch((error: unknown) => this.#fail(site, error))),
    )
  }

  #fail({ name, report, options }: SiteRun, error: unknown): void {
    const failure = failureOf(error)
    if (failure === null) throw error
    if (error instanceof ConfigError)
      for (const issue of error.faults) this.mistakes.set(issue.message, issue)
    if (failure.data.needsRetry === true) this.#needRetry.add(name)
    const isKeyGone = options.removeOwnKey && failure.code === 'MUSTER_E_API_KEY'
    const hint = isKeyGone ? 'continue with a key that the folder lists' : failure.hint
    this.#progress.set(report, 'failed', failure.explanations[0]?.message ?? failure.message, hint)
  }
}

const pollMsFor = (sites: readonly SiteRun[], { soakMs }: SoakRules): number =>
  Math.max(Math.min(POLL_MS, soakMs / 4 || POLL_MS), sites.length * POLL_MS_PER_SITE)

/** A soak proves nothing about this folder if another run has replaced the release meanwhile. */
async function requireCurrent(site: SiteRun): Promise<void> {
  const first = await survey(site)
  const found = 'offline' in first ? await survey(site) : first
  if ('offline' in found)
    throw new CliError(
      'MUSTER_E_NOT_REACHED',
      `went offline during the run: ${found.offline}`,
      'check that the release is not the cause, because the next run skips an offline site',
    )
  if (found.lines.length > 0)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `no longer matches the folder: ${found.lines[0]}`,
      '`muster history` shows who changed the site',
    )
}
