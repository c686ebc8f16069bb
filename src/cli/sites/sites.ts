/** Implements `muster sites`, which summarizes all clusters that are saved in the user's contexts.yaml. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { levelOf } from '../../core/base/levels.ts'
import { type ClusterHealth, groupAppsByOwner, isAppUp } from '../../core/status/health.ts'
import { buildOverview } from '../../core/status/overview/overview.ts'
import type { Verdict } from '../../core/status/overview/verdict.ts'
import {
  countDone,
  hasKubernetes,
  type StatusDocument,
  type StatusRollout,
} from '../../core/status/status.ts'
import { RelayError } from '../../host/api/remote/relay-client.ts'
import { ageText, durationText } from '../../host/api/status-text.ts'
import type { Variables } from '../../host/base/outbound/settings.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { CliError, throwIfInterrupted, UsageError } from '../framework/errors.ts'
import { toFailure } from '../framework/failure.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { createScreenRedrawer } from '../status/watch.ts'
import { parseDuration } from '../terminal/duration.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { tableText } from '../terminal/table.ts'
import type { Terminal } from '../terminal/terminal.ts'
import { type ClusterContext, readContexts } from './contexts-file.ts'
import { existingContextsPath } from './contexts-path.ts'
import {
  type ContextUpdate,
  connectRemoteCluster,
  createKeyReader,
  saveContextUpdates,
} from './remote-cluster.ts'
import { isNoAccess, type SiteProblem, siteProblems } from './site-problems.ts'

interface SitesOptions extends JsonOption {
  readonly watch?: true
  readonly maxOffline?: number
}

const HELP = `
All clusters are queried in parallel, and those in the worst state are listed first. An unreachable cluster is shown
with the time when it last responded. Apps that are down and overdue backups count as errors. For details, run
\`muster --cluster NAME status\`.

JSON output: {"apiVersion", "sites": [{"name", "answers", "network", "state", "alive", "machines", "rollout", "problem",
"problems", "verdict": {"tone", "text"}, "seenAt", "fault", "errorCode", "offlineMs", "level",
"apps": {"up", "all"}, "versions": {"system", "kubernetes", "muster"}, "rollouts"}]}.
Each version is a list, because machines can differ; "kubernetes" is that of the machine that answers. "rollouts" lists
the latest rollouts as in \`muster rollout status --json\`, with the "digests" of an image. Null means unknown.
The "tone" of the verdict is good, warn or bad.

With --max-offline, a cluster that does not answer passes only if a rendezvous or this computer has seen it within that
time. The JSON error also has "sites".

Exit codes: 0 success, even if some clusters are unreachable, 1 --max-offline is exceeded, 2 usage error or invalid
contexts.yaml.

Examples:
  muster sites
  muster sites --watch
  muster sites --json | jq -r '.sites[] | select(.state != "formed" or .problem).name'`

const PARALLEL_QUERIES_MAX = 128
const QUERY_TIMEOUT_MS = 6_000
const WATCH_INTERVAL_MS = 5_000

export function addSites(program: Command, context: Context): void {
  withJson(program.command('sites'))
    .helpGroup(HELP_GROUPS.cluster)
    .summary('show your fleet of clusters, and change them all from one folder')
    .description('Shows the state of all registered clusters (see `muster context list`) in one table.')
    .option('--watch', 'refresh the table every few seconds, until Ctrl-C')
    .option('--max-offline <duration>', 'fail if a cluster has been offline for this long', parseDuration)
    .addHelpText('after', HELP)
    .action((options: SitesOptions) => printSites(options, context))
}

export interface SiteSummary {
  readonly name: string
  /** Whether the cluster is reachable. */
  readonly answers: boolean
  readonly network: string | null
  readonly state: StatusDocument['cluster']['state'] | null
  readonly verdict: Verdict | null
  /** The number of reachable members, out of `machines`. */
  readonly alive: number | null
  readonly machines: number | null
  readonly rollout: string | null
  /** The most severe problem. */
  readonly problem: SiteProblem | null
  /** The number of problems, including `problem`. */
  readonly problems: number
  readonly seenAt: string | null
  /** The error that kept the cluster from being queried. */
  readonly fault: string | null
  /** The error code for `fault`, if it has one. */
  readonly errorCode?: string | undefined
  /** How long the rendezvous has not seen the cluster, if it knows. */
  readonly offlineMs?: number | undefined
  /** The cluster's format level. */
  readonly level: number | null
  readonly apps: { readonly up: number; readonly all: number } | null
  readonly versions: Readonly<Record<'system' | 'kubernetes' | 'muster', readonly string[]>> | null
  readonly rollouts: readonly StatusRollout[] | null
}

async function printSites({ json, watch, maxOffline }: SitesOptions, context: Context): Promise<void> {
  if (watch && (json || maxOffline !== undefined)) {
    throw new UsageError(
      `${json ? '--json' : '--max-offline'} cannot be combined with --watch`,
      'specify only one of these options',
    )
  }

  const { io, print, printJson, terminal } = context
  const stopSignal = io.stopSignal()
  const show = watch && io.stdout.isTTY === true ? createScreenRedrawer(context) : print

  do {
    const summaries = await summarizeSites(
      existingContextsPath(io),
      stopSignal,
      context.printNote,
      context.io.env,
    )
    if (watch && stopSignal.aborted) return
    throwIfInterrupted(stopSignal)
    if (!json) show(sitesTable(summaries, io.now(), terminal))
    if (maxOffline !== undefined) requireSeenWithin(maxOffline, summaries, io.now())
    if (json) printJson({ apiVersion: 'muster/v1', sites: summaries })
    if (watch) await sleep(WATCH_INTERVAL_MS, undefined, { signal: stopSignal }).catch(() => undefined)
  } while (watch && !stopSignal.aborted)
}

function requireSeenWithin(limitMs: number, sites: readonly SiteSummary[], now: Date): void {
  const wasSeen = ({
    answers: isReachable,
    offlineMs = Number.POSITIVE_INFINITY,
    seenAt,
  }: SiteSummary): boolean =>
    isReachable || offlineMs < limitMs || (seenAt !== null && now.getTime() - Date.parse(seenAt) < limitMs)

  const overdueSites = sites
    .filter((site) => !wasSeen(site))
    .map((site) => `${site.name} (${noAnswerText(site)})`)
  if (overdueSites.length === 0) return
  throw new CliError(
    'MUSTER_E_NOT_REACHED',
    `these clusters have not been seen in the last ${durationText(limitMs)}: ${overdueSites.join(', ')}`,
    '`muster --cluster NAME status` shows the reason. For a site that has closed, run `muster context remove NAME`',
    { sites },
  )
}

/** Queries all clusters, and returns their summaries with the worst state first. */
export async function summarizeSites(
  path: string,
  stopSignal: AbortSignal,
  warn: (text: string) => void,
  env: Variables,
): Promise<SiteSummary[]> {
  const { byName: contexts, invalidEntries } = readContexts(path)
  const contextUpdates: ContextUpdate[] = []
  const queue = [...contexts]
  const readKey = createKeyReader(env)
  const unknownSite = { network: null, members: {}, seen: null }
  const summaries = [...invalidEntries].map(
    ([name, { message }]): SiteSummary => ({
      ...unreachableSummary(name, unknownSite, message),
      errorCode: 'MUSTER_E_CONTEXTS',
    }),
  )
  const deadline = (): AbortSignal => AbortSignal.any([stopSignal, AbortSignal.timeout(QUERY_TIMEOUT_MS)])

  const queryQueuedSites = async (): Promise<void> => {
    for (let entry = queue.shift(); entry !== undefined; entry = queue.shift()) {
      const [name, site] = entry
      const signal = deadline()
      try {
        // Pass null as the path of contexts.yaml, so that the file is not rewritten for each queried cluster.
        const remote = connectRemoteCluster(name, site, null, warn, env, readKey(site))
        const status = await remote.client.status(signal)
        const health = await remote.client.health(deadline()).catch(() => null)
        summaries.push(summarizeStatus(name, status, health, remote.learnt()))
        contextUpdates.push({ name, before: site, after: remote.learnt })
      } catch (error) {
        const errorMessage = signal.aborted
          ? `no answer within ${QUERY_TIMEOUT_MS / 1_000} s`
          : (toFailure(error)?.message ?? String(error))
        summaries.push({
          ...unreachableSummary(name, site, errorMessage),
          errorCode: toFailure(error)?.code,
          offlineMs: readOfflineMs(error),
        })
      }
    }
  }

  await Promise.all(Array.from({ length: PARALLEL_QUERIES_MAX }, queryQueuedSites))
  if (contextUpdates.length > 0) await saveContextUpdates(path, contextUpdates, warn, env)
  return summaries.toSorted((a, b) => severityRank(a) - severityRank(b) || (a.name < b.name ? -1 : 1))
}

/** Ranks a cluster for sorting. An unreachable cluster has no verdict, and comes first. */
const severityRank = ({ verdict }: SiteSummary): number =>
  ['bad', 'warn', 'good'].indexOf(verdict?.tone ?? '')

export function summarizeStatus(
  name: string,
  status: StatusDocument,
  health: ClusterHealth | null,
  { seen: seenAt }: Pick<ClusterContext, 'seen'>,
): SiteSummary {
  const { cluster, nodes, rollout, beside } = status
  const members = nodes.filter(({ role }) => role !== 'pending')
  const overview = buildOverview(status, health, new Date())
  const problems = siteProblems(name, overview)
  const apps = health && groupAppsByOwner(health)?.userApps

  // `beside` is the OS rollout, if `rollout` is of another kind.
  const rollouts = [rollout, beside].filter((candidate) => candidate !== null)
  const activeRollout = rollouts.find((candidate) => !['done', 'aborted'].includes(candidate.state))
  const { done, all } = activeRollout ? countDone(activeRollout) : { done: 0, all: 0 }

  return {
    name,
    answers: true,
    network: cluster.network,
    state: cluster.state,
    verdict: overview.verdict,
    alive: members.filter(({ alive }) => alive).length,
    machines: members.length,
    rollout: activeRollout ? `${activeRollout.state}, ${done} of ${all}` : null,
    problem: problems[0] ?? null,
    problems: problems.length,
    seenAt,
    fault: null,
    level: cluster.era === null ? null : levelOf(cluster),
    apps: apps ? { up: apps.filter(isAppUp).length, all: apps.length } : null,
    versions: {
      system: distinct(members.map(({ os }) => os.version ?? os.digest?.slice(0, 12))),
      kubernetes: distinct(hasKubernetes(status) ? [status.distribution.version] : []),
      muster: distinct(members.map(({ version }) => version)),
    },
    rollouts,
  }
}

const distinct = (versions: readonly (string | null | undefined)[]): string[] =>
  [...new Set(versions.flatMap((version) => version ?? []))].sort((a, b) =>
    a.localeCompare(b, 'en', { numeric: true }),
  )

function readOfflineMs(error: unknown): number | undefined {
  const answer = error instanceof Error && error.cause instanceof RelayError ? error.cause.answer : null
  return answer?.kind === 'offline' ? (answer.forMs ?? undefined) : undefined
}

const unreachableSummary = (
  name: string,
  { network, members, seen }: Pick<ClusterContext, 'network' | 'members' | 'seen'>,
  errorMessage: string,
): SiteSummary => ({
  name,
  answers: false,
  network,
  state: null,
  verdict: null,
  alive: null,
  machines: Object.keys(members).length || null,
  rollout: null,
  problem: null,
  problems: 0,
  seenAt: seen,
  fault: errorMessage,
  level: null,
  apps: null,
  versions: null,
  rollouts: null,
})

/** Describes a cluster that gave no status. The cause may be the key or the context instead of the network. */
const noAnswerText = ({ errorCode = '' }: SiteSummary): string =>
  isNoAccess(errorCode) ? 'no access' : 'unreachable'

/** Returns the texts that the table of `muster sites` and the dashboard's list of clusters have in common. */
export function describeSite(site: SiteSummary, now: Date) {
  const { verdict, seenAt, problems: problemCount } = site
  return {
    tone: verdict?.tone ?? 'bad',
    state: site.state ?? noAnswerText(site),
    lastSeen: seenAt === null ? 'never' : `${ageText(seenAt, now)} ago`,
    worstProblem:
      site.fault ?? site.problem?.message ?? (verdict?.tone === 'good' ? '' : (verdict?.text ?? '')),
    moreProblems: problemCount > 1 ? ` (and ${problemCount - 1} more)` : '',
  }
}

function sitesTable(summaries: readonly SiteSummary[], now: Date, terminal: Terminal): string {
  if (summaries.length === 0) {
    return 'no clusters yet: add one with `muster context add NAME ADDRESS --key FILE`'
  }
  const rows = summaries.map((site) => siteRow(sanitizeDeep(site), now, terminal))
  return tableText(
    ['cluster', 'state', 'alive', 'apps', 'versions', 'level', 'rollout', 'seen', 'worst problem'],
    rows,
    terminal,
  )
}

function siteRow(site: SiteSummary, now: Date, terminal: Terminal): string[] {
  const { apps } = site
  const { tone, state, lastSeen, worstProblem, moreProblems } = describeSite(site, now)
  const paint = terminal[tone]

  return [
    site.name,
    paint(state),
    `${site.alive ?? '?'} of ${site.machines ?? '?'}`,
    apps?.all ? `${apps.up} of ${apps.all}` : '',
    Object.values(site.versions ?? {})
      .flatMap((versions) => versions.map((version) => version.replace(/\+.*/, '')).join('/') || [])
      .join(', '),
    String(site.level ?? ''),
    site.rollout ?? '',
    site.answers ? 'now' : lastSeen,
    worstProblem && paint(shortenProblem(worstProblem)) + moreProblems,
  ]
}

/** The maximum length of a problem in the table. `muster status` shows the full text. */
const PROBLEM_LENGTH_MAX = 72

const shortenProblem = (text: string): string => {
  const line = sanitizeText(text)
  return line.length <= PROBLEM_LENGTH_MAX ? line : `${line.slice(0, PROBLEM_LENGTH_MAX - 1)}…`
}
