/** Implements `muster sites raise-level`, which runs `muster level raise` at every site whose leader allows it. */
import {
  type CommandOptions,
  checkLevelRaise,
  confirmAndSend,
  validateReason,
} from '../../../cli/framework/cluster-command.ts'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { SiteConnections } from '../../../cli/sites/connections.ts'
import { readContexts } from '../../../cli/sites/contexts-file.ts'
import { existingContextsPath } from '../../../cli/sites/contexts-path.ts'
import { confirm, requireTerminalOrYes } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { levelOf, MAX_FORMAT_LEVEL } from '../../../core/base/levels.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import { matchesPattern } from '../core/selection.ts'
import { isSiteUnreachable, toSiteProblem } from './problems.ts'
import { formatStateCounts } from './progress.ts'
import { groupedLines, offlineError } from './report.ts'
import { CONCURRENT_READS_MAX } from './waves.ts'

interface SiteLevel {
  readonly name: string
  readonly state: 'current' | 'raised' | 'refused' | 'offline'
  readonly reason: string | null
}

interface PossibleRaise {
  readonly name: string
  readonly warnings: readonly string[]
  send(): Promise<SiteLevel>
}

export async function raiseLevels(
  patterns: readonly string[],
  options: CommandOptions,
  context: Context,
): Promise<void> {
  const { io } = context
  if (options.why !== undefined) validateReason(options.why)
  const { byName: validContexts, invalidEntries: invalidContexts } = readContexts(existingContextsPath(io))
  const connections = new SiteConnections(context)
  const limit = limitConcurrency(CONCURRENT_READS_MAX)

  const check = async (name: string): Promise<SiteLevel | PossibleRaise> => {
    const saved = validContexts.get(name)
    if (saved === undefined) throw invalidContexts.get(name)
    return await checkSite(name, options, connections.contextOf(name, saved, context.printNote))
  }

  const names = selectSites([...validContexts.keys(), ...invalidContexts.keys()], patterns)
  const checkedSites = await Promise.all(names.map((name) => limit(() => check(name).catch(notRaised(name)))))

  const possibleRaises = checkedSites.filter((site) => 'send' in site)
  const preview = groupedLines(possibleRaises, ({ warnings }) => warnings).join('\n')
  if (possibleRaises.length > 0 && options.yes) {
    io.stderr.write(`${preview}\n`)
  } else if (possibleRaises.length > 0) {
    requireTerminalOrYes(io)
    await confirm(preview, io)
  }

  const sites = await Promise.all(checkedSites.map((site) => ('send' in site ? limit(site.send) : site)))
  report(sites, options, context)
}

function report(sites: readonly SiteLevel[], { json }: CommandOptions, context: Context): void {
  if (!json) {
    for (const { name, reason } of sites)
      if (reason !== null) context.print(sanitizeText(`${name}: ${reason}`))
    context.print(formatStateCounts(sites.map(({ state }) => state)))
  }

  const namesIn = (state: SiteLevel['state']): string[] =>
    sites.filter((site) => site.state === state).map(({ name }) => name)

  const [refused, offline] = [namesIn('refused'), namesIn('offline')]
  if (refused.length > 0) {
    throw new CliError(
      'MUSTER_E_SITES_INCOMPLETE',
      `the format level was not raised at ${[...refused, ...offline].join(', ')}`,
      'fix the cause at each site, and run the command again',
      { ok: false, sites },
    )
  }
  if (offline.length > 0) throw offlineError(offline, { ok: false, sites })
  if (json) context.printJson({ ok: true, sites })
}

function selectSites(names: readonly string[], patterns: readonly string[]): string[] {
  if (names.length === 0) throw new UsageError('there are no sites yet', 'add one with `muster context add`')
  const unmatchedPattern = patterns.find((pattern) => !names.some((name) => matchesPattern(pattern, name)))
  if (unmatchedPattern !== undefined) {
    throw new UsageError(
      `${unmatchedPattern} matches no context`,
      didYouMeanHint(unmatchedPattern, names, 'sites'),
    )
  }
  return names.filter(
    (name) => patterns.length === 0 || patterns.some((pattern) => matchesPattern(pattern, name)),
  )
}

async function checkSite(
  name: string,
  options: CommandOptions,
  context: Context,
): Promise<SiteLevel | PossibleRaise> {
  const { cluster, nodes } = await context.connect(options).status()
  if (levelOf(cluster) >= MAX_FORMAT_LEVEL) return { name, state: 'current', reason: null }

  const supportedLevel = Math.min(
    MAX_FORMAT_LEVEL,
    ...nodes.filter(({ role }) => role !== 'pending').map(levelOf),
  )
  // If the members support no higher level, the leader's refusal names those that need an update.
  const level = supportedLevel > levelOf(cluster) ? supportedLevel : MAX_FORMAT_LEVEL
  const raised: SiteLevel = { name, state: 'raised', reason: null }
  return {
    name,
    warnings: await checkLevelRaise(level, options, context),
    send: () =>
      confirmAndSend({ verb: 'raise', level }, null, options, context).then(() => raised, notRaised(name)),
  }
}

const notRaised =
  (name: string) =>
  (error: unknown): SiteLevel => {
    const { reason, hint } = toSiteProblem(error, { options: {} })
    return {
      name,
      state: isSiteUnreachable(error) ? 'offline' : 'refused',
      reason: withClusterOption(`${reason} (${hint})`, name),
    }
  }
