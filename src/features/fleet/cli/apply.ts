/** Implements `muster sites apply`: read the folder, preview, confirm, make urgent changes, run the waves, and report. */

import { validateReason } from '../../../cli/framework/cluster-command.ts'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { CliError, EXIT, UsageError } from '../../../cli/framework/errors.ts'
import { ROLLOUT_TIMEOUT_MS } from '../../../cli/rollout/wait.ts'
import { SiteConnections } from '../../../cli/sites/connections.ts'
import { readContexts } from '../../../cli/sites/contexts-file.ts'
import { existingContextsPath } from '../../../cli/sites/contexts-path.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { ConfigError, REPORTED_KEYS_MAX } from '../../../config/config-error.ts'
import { SYSTEM_CLOCK } from '../../../host/base/clock.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import { sanitizeIndentedLine } from '../../apps/cli/app-options.ts'
import { isAppPart } from '../core/parts.ts'
import { selectsSite } from '../core/selection.ts'
import { withOmissions } from '../core/site-state.ts'
import { wasSeenRecently } from '../core/wave.ts'
import type { FleetOptions } from './differences.ts'
import { type DesiredSite, type FleetFolder, readFleetFolder, readRevocations } from './folder.ts'
import { Progress } from './progress.ts'
import {
  groupedLines,
  haltError,
  inaccessibleSites,
  offlineError,
  previewLines,
  refusalError,
  resultLines,
  type SiteReport,
  sitesInState,
} from './report.ts'
import { RemoteSite } from './site.ts'
import { UrgentChanges } from './urgent-changes.ts'
import { CONCURRENT_READS_MAX, type RunOutcome, type Wave, WaveRunner } from './waves.ts'

export async function applyFolder(path: string, options: FleetOptions, context: Context): Promise<void> {
  if (options.why !== undefined) validateReason(options.why)
  const contextsPath = existingContextsPath(context.io)
  const contexts = readContexts(contextsPath)
  const connections = new SiteConnections(context)

  let run: FleetRun
  try {
    const folder = await readFleetFolder(path, contexts, context)
    run = new FleetRun(folder, buildSiteFilter(folder, options), connections, options, context)
    await run.preview()
  } catch (error) {
    // A stolen key must not stay valid until the folder is repaired or can be decrypted.
    const folder = error instanceof ConfigError ? await readRevocations(path, contexts, context) : null
    if (folder !== null) await new FleetRun(folder, () => false, connections, options, context).revokeOnly()
    throw error
  }

  await connections.save(contextsPath)
  if (options.dryRun) return run.finishDryRun()

  try {
    await run.apply()
  } finally {
    // The next run must know about a pilot that came online during this one.
    if (run.hasChanged() && !context.io.env.MUSTER_KEY_FILE) await connections.save(contextsPath)
  }
}

/** Returns whether --only and --skip select a site. */
function buildSiteFilter(
  { waves, groups }: FleetFolder,
  { only, skip = [] }: FleetOptions,
): (name: string) => boolean {
  const names = waves.flatMap(({ sites }) => sites.map(({ name }) => name))
  for (const selector of [...(only ?? []), ...skip]) {
    if (!names.some((name) => selectsSite(selector, name, groups))) {
      throw new UsageError(
        `${selector || 'an empty name'} matches no site in the folder’s waves`,
        didYouMeanHint(selector, names, 'sites'),
      )
    }
  }

  const matchesAny = (selectors: readonly string[], name: string): boolean =>
    selectors.some((selector) => selectsSite(selector, name, groups))

  const isSelected = (name: string): boolean => matchesAny(only ?? ['*'], name) && !matchesAny(skip, name)
  if (names.some(isSelected)) return isSelected
  throw new UsageError('no site is selected', 'check the waves, --only and --skip')
}

class FleetRun {
  readonly #options: FleetOptions
  readonly #context: Context
  readonly #contextsWithoutWave: readonly string[]
  /** The folder's waves, including the sites that are not selected. */
  readonly #waves: readonly Wave<RemoteSite>[]
  readonly #sites: readonly RemoteSite[]
  readonly #runner: WaveRunner
  readonly #urgentChanges: UrgentChanges
  readonly #limitReads = limitConcurrency(CONCURRENT_READS_MAX)

  constructor(
    folder: FleetFolder,
    isSelected: (name: string) => boolean,
    connections: SiteConnections,
    options: FleetOptions,
    context: Context,
  ) {
    const progress = new Progress(context)
    this.#options = options
    this.#context = context
    this.#contextsWithoutWave = folder.unassignedContexts

    const connect = (desiredSite: DesiredSite): RemoteSite => {
      const { name, savedContext } = desiredSite
      const printNote = (text: string): void => progress.note(name, text)
      const site = { ...desiredSite, options: { ...options, yes: true as const } }

      try {
        if (savedContext instanceof Error) throw savedContext
        return new RemoteSite(
          { ...site, context: connections.contextOf(name, savedContext, printNote) },
          !isSelected(name),
        )
      } catch (error) {
        // A missing context or an unreadable key concerns only this site.
        const rethrow = (): never => {
          throw error
        }

        return new RemoteSite(
          { ...site, context: { ...context, printNote, connect: rethrow } },
          !isSelected(name),
        )
      }
    }

    this.#waves = folder.waves.map((wave) => ({ ...wave, sites: wave.sites.map(connect) }))
    this.#sites = this.#waves.flatMap(({ sites }) => sites)
    const selectedWaves = this.#waves.map((wave) => ({
      ...wave,
      sites: wave.sites.filter(({ name }) => isSelected(name)),
    }))
    this.#runner = new WaveRunner(selectedWaves, {
      progress,
      clock: SYSTEM_CLOCK,
      timeoutMs: options.timeout ?? ROLLOUT_TIMEOUT_MS,
      exitsIfScheduled: options.exitIfScheduled === true,
      isComplete: options.only === undefined,
    })
    this.#urgentChanges = new UrgentChanges(this.#runner)
  }

  hasChanged(): boolean {
    return this.#sites.some(({ isChanged }) => isChanged)
  }

  async preview(): Promise<void> {
    const { io } = this.#context
    await this.#runner.preview()
    await Promise.all(this.#sites.map((site) => this.#limitReads(() => this.#inspect(site))))

    const mistakes = new Map(
      this.#sites.flatMap((site) => site.configErrors.map((issue) => [issue.message, issue])),
    )
    if (mistakes.size > 0) throw new ConfigError([...mistakes.values()].slice(0, REPORTED_KEYS_MAX))

    const output = this.#options.json ? io.stderr : io.stdout
    output.write(
      `${previewLines(this.#reports(), this.#contextsWithoutWave).map(sanitizeIndentedLine).join('\n')}\n`,
    )
  }

  /**
   * Adds notes and drift (changes made with kubectl) to a site's preview. A dry run also lists the site's faults. A
   * real run looks for drift only where it updates an app, and finds the faults later.
   */
  async #inspect(site: RemoteSite): Promise<void> {
    const state = this.#runner.stateOf(site)
    const { waves } = this.#runner
    const isPilot = waves.length > 1 && waves[0]?.sites.includes(site)
    if (isPilot && wasSeenRecently(state)) {
      site.notes.add('the later waves wait until it returns or is skipped')
    }

    if (site.isSkipped && site.site.revoked.length > 0) await site.scan()
    if (!this.#isInRun(site) || state.phase === 'offline') return
    if (this.#options.dryRun || state.pending.some(isAppPart)) await site.inspect()
  }

  finishDryRun(): void {
    const sites = this.#reports()
    const [firstWave] = this.#runner.waves
    if (firstWave === undefined || sitesInState(sites, 'failed').length > 0) throw refusalError(sites)
    if (firstWave.sites.every((site) => this.#runner.stateOf(site).phase === 'offline')) {
      throw haltError({ kind: 'unreachable', wave: firstWave.name }, sites)
    }

    const differs = sites.some(({ differences }) => differences.length > 0)
    this.#report(sites, differs, differs ? EXIT.drift : EXIT.fine)
  }

  async apply(): Promise<void> {
    const { io } = this.#context
    const hasChanges = this.#sites.some((site) =>
      site.isSkipped ? site.differences.length > 0 : this.#runner.stateOf(site).pending.length > 0,
    )
    if (hasChanges && !this.#options.yes) {
      requireTerminalOrYes(io)
      await confirm('The folder is applied wave by wave, also to offline sites that return in time.', io)
    }

    const isConfirmed = hasChanges || this.#options.yes === true
    await this.#urgentChanges.revoke(this.#sites, isConfirmed)
    if (isConfirmed) {
      await this.#urgentChanges.replaceBucketKeys(this.#sites.filter((site) => this.#isInRun(site)))
    }

    const outcome = await this.#runner.run()
    if (hasChanges) await this.#urgentChanges.revokeAtMissedSites()

    // The sites share their receivers, so they take turns, and stop if a receiver stays busy.
    for (const site of this.#sites) if (!(await site.sendPostponed())) break

    this.#finish(outcome)
  }

  /** Replaces `preview` and `apply` for a folder of which only the revocations can be used. */
  async revokeOnly(): Promise<void> {
    const { io } = this.#context
    await Promise.all(this.#sites.map((site) => this.#limitReads(() => site.scan())))
    const lines = groupedLines(this.#sites, ({ differences, notes }) => [...differences, ...notes])
    const hasChanges = this.#sites.some(({ differences }) => differences.length > 0)
    const preview = ['The folder has an error, so only its revocations apply:', ...lines]
    if (hasChanges) io.stderr.write(`${preview.map(sanitizeIndentedLine).join('\n')}\n`)
    if (this.#options.dryRun) return

    if (hasChanges && !this.#options.yes) {
      requireTerminalOrYes(io)
      await confirm('These keys are revoked at all reachable sites.', io)
    }

    await this.#urgentChanges.revoke(this.#sites, hasChanges || this.#options.yes === true)
    this.#warnAboutUnrevoked()
  }

  #isInRun(site: RemoteSite): boolean {
    return this.#runner.waves.some(({ sites }) => sites.includes(site))
  }

  #finish(outcome: RunOutcome): void {
    const sites = this.#reports()
    const states = this.#sites.map((site) => this.#runner.stateOf(site))
    for (const { name, oldFaults, failedImage, phase } of states) {
      const image = phase !== 'failed' && failedImage !== null ? [failedImage.problem.reason] : []
      for (const reason of new Set([...oldFaults.map((fault) => fault.why), ...image])) {
        this.#context.printNote(
          withClusterOption(`${name} has a fault that is older than the release: ${reason}`, name),
        )
      }
    }

    this.#warnAboutUnrevoked()
    if (this.#runner.waves.length === 0) throw refusalError(sites)
    if ('wave' in outcome) throw haltError(outcome, sites)

    const unrevoked = this.#urgentChanges.unrevoked()
    const hint = 'fix the errors above, and run the command again'
    if (unrevoked?.hasFailed) throw new CliError('MUSTER_E_REFUSED', unrevoked.text, hint, { sites })
    this.#report(sites, this.hasChanged(), outcome.kind === 'scheduled' ? EXIT.scheduled : EXIT.fine)
  }

  #warnAboutUnrevoked(): void {
    const { printNote } = this.#context
    const unrevoked = this.#urgentChanges.unrevoked()
    if (unrevoked !== null) printNote(`warning: ${unrevoked.text}`)
    if (this.#contextsWithoutWave.length > 0 && this.#sites.some(({ site }) => site.revoked.length > 0)) {
      printNote(`warning: no key is revoked at contexts in no wave: ${this.#contextsWithoutWave.join(', ')}`)
    }
  }

  #report(sites: readonly SiteReport[], changed: boolean, exitCode: number): void {
    const result = { changed, sites, unplaced: this.#contextsWithoutWave }
    if (!this.#options.json) {
      this.#context.print(resultLines(sites, changed).map(sanitizeIndentedLine).join('\n'))
    }

    // CI jobs accept the codes for differences, waiting reboots and offline sites, so those must not hide the others.
    const failure = { ok: false, ...result }
    this.#requireAccess(failure)
    if (!this.#options.dryRun) this.#requireComplete(sites, failure)
    const unreached = [...sitesInState(sites, 'offline'), ...inaccessibleSites(sites)].map(({ name }) => name)
    if (exitCode === EXIT.fine && unreached.length > 0) throw offlineError(unreached, failure)

    if (this.#options.json) this.#context.printJson({ ok: true, ...result })
    this.#context.setExitCode(exitCode)
  }

  #requireAccess(data: CliError['data']): void {
    const { denied } = this.#runner
    if (denied.length === 0) return
    throw new CliError(
      'MUSTER_E_SITES_DENIED',
      `the folder cannot reach every site, because your key gives no access to ${denied.join(', ')}`,
      `use a key that these sites authorize, or leave them out with --skip ${denied.join()}`,
      data,
    )
  }

  /** Throws if a revocation is missing, or if a site lacks a part of the folder that waiting will not bring. */
  #requireComplete(sites: readonly SiteReport[], data: CliError['data']): void {
    // A site that waits for its window is reported as `scheduled`, even if it lacks another part too.
    const names = new Set([
      ...sitesInState(sites, 'blocked', 'failed').map(({ name }) => name),
      ...this.#sites.filter(({ omittedParts }) => omittedParts.size > 0).map(({ name }) => name),
    ])
    const problems = [
      this.#urgentChanges.unrevoked()?.text ?? [],
      names.size === 0 ? [] : `these sites are blocked or have failed: ${[...names].join(', ')}`,
    ].flat()
    if (problems.length === 0) return

    const hint = 'fix the cause at each site, and run the command again'
    throw new CliError('MUSTER_E_SITES_INCOMPLETE', problems.join('; '), hint, data)
  }

  #reports(): SiteReport[] {
    return this.#waves.flatMap((wave) => wave.sites.map((site) => this.#reportOf(site, wave.name)))
  }

  #reportOf(site: RemoteSite, wave: string): SiteReport {
    const { name, phase, problem, oldFaults } = withOmissions(this.#runner.stateOf(site), [
      ...site.omittedParts.values(),
    ])
    const { differences, notes } = site
    const state = phase === 'current' && differences.length > 0 ? 'differs' : phase
    return {
      name,
      wave,
      differences,
      changed: site.isChanged,
      state: this.#isInRun(site) ? state : 'skipped',
      notes: [...new Set([...notes, ...oldFaults.map(({ why: reason }) => reason)])],
      reason: problem?.reason ?? null,
      hint: problem?.hint ? withClusterOption(problem.hint, name) : null,
    }
  }
}
