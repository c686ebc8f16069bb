import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { countDone, type StatusDocument, type StatusProblem } from '../../core/status/status.ts'
import { ageText, bySeverity } from '../../host/api/status-text.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { failureOf } from '../framework/failure.ts'
import type { OperatorKey } from '../operator/operator-key.ts'
import { redrawing } from '../status/watch.ts'
import { plain, plainly } from '../terminal/plain.ts'
import { table } from '../terminal/table.ts'
import type { Terminal } from '../terminal/terminal.ts'
import { type ClusterContext, changeContexts, readContexts } from './contexts-file.ts'
import { contextsPath } from './contexts-path.ts'
import { learntPart, readKeyOf, remoteClusterOf } from './remote-cluster.ts'

interface Options extends JsonOption {
  readonly watch?: true
}

const HELP = `
It asks all clusters at the same time. One that does not answer is listed as silent, with the time when it last did.
\`muster --cluster NAME status\` shows the details of one.

With --json {"apiVersion", "sites": [{"name", "answers", "network", "state", "alive", "machines", "rollout", "problem",
"problems", "seenAt", "fault"}]}. Worst sites come first.

Exit codes: 0 fine, also if some do not answer, 2 wrong usage, or contexts.yaml has errors.

Examples:
  muster sites
  muster sites --watch
  muster sites --json | jq -r '.sites[] | select(.state != "formed").name'`

const ASKED_AT_ONCE = 128
const ANSWER_MS = 6_000
const PAUSE_MS = 5_000

export function addSites(program: Command, context: Context): void {
  withJson(program.command('sites'))
    .summary('show the state of all your clusters')
    .description('Shows the state of every cluster of `muster context list` in one table.')
    .option('--watch', 'update it every few seconds, until Ctrl-C')
    .addHelpText('after', HELP)
    .action((options: Options) => sites(options, context))
}

export interface SiteSummary {
  readonly name: string
  readonly answers: boolean
  readonly network: string | null
  readonly state: StatusDocument['cluster']['state'] | null
  readonly alive: number | null
  readonly machines: number | null
  readonly rollout: string | null
  readonly problem: Pick<StatusProblem, 'severity' | 'message' | 'hint'> | null
  readonly problems: number
  readonly seenAt: string | null
  readonly fault: string | null
}

async function sites({ json, watch }: Options, context: Context): Promise<void> {
  if (watch && json) throw new UsageError('--json prints one document, --watch many', 'leave one of them out')
  const { io, print, printJson, terminal } = context
  const leaving = io.leaving()
  const show = watch && io.stdout.isTTY === true ? redrawing(context) : print
  do {
    const seen = await summarizeSites(contextsPath(io), leaving)
    if (leaving.aborted) return
    if (json) return printJson({ apiVersion: 'muster/v1', sites: seen })
    show(textOf(seen, io.now(), terminal))
    if (watch) await sleep(PAUSE_MS, undefined, { signal: leaving }).catch(() => undefined)
  } while (watch && !leaving.aborted)
}

/** Worst first. */
export async function summarizeSites(path: string, leaving: AbortSignal): Promise<SiteSummary[]> {
  const { all, faulty } = readContexts(path)
  const learnt = new Map<string, ClusterContext>()
  const queue = [...all]
  /** By file. Most people have one key for all, and its certificate takes milliseconds. */
  const keys = new Map<string, OperatorKey>()
  const unknown = { network: null, members: {}, seen: null }
  const seen = [...faulty].map(([name, { message }]) => silent(name, unknown, message))
  const work = async (): Promise<void> => {
    for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
      const [name, site] = next
      const signal = AbortSignal.any([leaving, AbortSignal.timeout(ANSWER_MS)])
      try {
        // null: written once for all, below.
        const key = keys.get(site.key) ?? readKeyOf(site)
        keys.set(site.key, key)
        const elsewhere = remoteClusterOf(name, site, null, key)
        seen.push(ofStatus(name, await elsewhere.client.status(signal), elsewhere.learnt()))
        learnt.set(name, elsewhere.learnt())
      } catch (error) {
        const fault = signal.aborted
          ? `no answer within ${ANSWER_MS / 1_000} s`
          : (failureOf(error)?.message ?? String(error))
        seen.push(silent(name, site, fault))
      }
    }
  }
  await Promise.all(Array.from({ length: ASKED_AT_ONCE }, work))
  if (learnt.size > 0)
    await changeContexts(path, ({ all: now }) => ({
      sites: new Map(
        [...learnt].flatMap(([name, site]) => (now.has(name) ? [[name, learntPart(site)]] : [])),
      ),
    })).catch(() => undefined)
  return seen.toSorted((a, b) => severityRank(a) - severityRank(b) || (a.name < b.name ? -1 : 1))
}

function severityRank({ answers, state, problem }: SiteSummary): number {
  if (!answers) return 0
  if (state !== 'formed' || problem?.severity === 'error') return 1
  return problem?.severity === 'warning' ? 2 : 3
}

function ofStatus(name: string, status: StatusDocument, { seen: seenAt }: ClusterContext): SiteSummary {
  const { cluster, nodes, rollout, beside, problems } = status
  const members = nodes.filter(({ role }) => role !== 'pending')
  // Infos, such as that a file differs from the cluster's settings, need no action.
  const real = problems.filter(({ severity }) => severity !== 'info').toSorted(bySeverity)
  const [worst] = real
  const underWay = [rollout, beside].find((one) => one !== null && !['done', 'aborted'].includes(one.state))
  const { done, all } = underWay ? countDone(underWay) : { done: 0, all: 0 }
  return {
    name,
    answers: true,
    network: cluster.network,
    state: cluster.state,
    alive: members.filter(({ alive }) => alive).length,
    machines: members.length,
    rollout: underWay ? `${underWay.state}, ${done} of ${all}` : null,
    problem: worst ? { severity: worst.severity, message: worst.message, hint: worst.hint } : null,
    problems: real.length,
    seenAt,
    fault: null,
  }
}

const silent = (
  name: string,
  { network, members, seen }: Pick<ClusterContext, 'network' | 'members' | 'seen'>,
  fault: string,
): SiteSummary => ({
  name,
  answers: false,
  network,
  state: null,
  alive: null,
  machines: Object.keys(members).length || null,
  rollout: null,
  problem: null,
  problems: 0,
  seenAt: seen,
  fault,
})

function textOf(seen: readonly SiteSummary[], now: Date, terminal: Terminal): string {
  if (seen.length === 0) return 'no clusters yet: add one with `muster context add NAME ADDRESS --key FILE`'
  const rows = seen.map((site) => row(plainly(site), now, terminal))
  const [header = '', ...lines] = table(
    ['cluster', 'state', 'alive', 'rollout', 'seen', 'worst problem'],
    rows,
  )
  return [terminal.faint(header), ...lines].join('\n')
}

function row(site: SiteSummary, now: Date, terminal: Terminal): string[] {
  const { name, answers, state, alive, machines, rollout, problem, problems, seenAt, fault } = site
  if (!answers) {
    const seen = seenAt === null ? 'never' : `${ageText(seenAt, now)} ago`
    return [name, terminal.bad('silent'), `? of ${machines ?? '?'}`, '', seen, short(fault ?? '')]
  }
  const tone = state === 'formed' ? terminal.good : state === 'degraded' ? terminal.bad : terminal.warn
  const paint = { error: terminal.bad, warning: terminal.warn, info: terminal.faint }
  const more = problems > 1 ? ` (and ${problems - 1} more)` : ''
  const worst = problem === null ? '' : paint[problem.severity](short(problem.message)) + more
  const count = `${alive} of ${machines}`
  return [
    name,
    tone(state ?? ''),
    alive === machines ? count : terminal.bad(count),
    rollout ?? '',
    'now',
    worst,
  ]
}

/** Problems get one line each: `muster status` has the whole text. */
const SHOWN = 72
const short = (text: string): string => {
  const line = plain(text)
  return line.length <= SHOWN ? line : `${line.slice(0, SHOWN - 1)}…`
}
