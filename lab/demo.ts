/**
 * `npm run demo` forms a cluster from identically configured machines, kills its leader, and upgrades it. As root on a
 * Debian-like host, it installs what it needs. Elsewhere it runs with fewer features.
 */

import { runCommand } from '../sim/campaign/flags.ts'
import { errorText } from '../src/core/base/error-text.ts'
import type { StatusDocument } from '../src/core/status/status.ts'
import { chaos, killLeader } from './demo/chaos.ts'
import { type Check, finalChecks, leaderStatus } from './demo/checks.ts'
import { printClosing } from './demo/closing.ts'
import { type DemoEnvironment, loopback, namespaces } from './demo/environment.ts'
import { withBinary } from './demo/k3s-release.ts'
import { Narrator } from './demo/narrator.ts'
import { type DemoOptions, NO_LOOPBACK_ROLLOUT, parseOptions, USAGE } from './demo/options.ts'
import { rollout } from './demo/rollout.ts'
import { simulatedUpgrade } from './demo/simulated-upgrade.ts'
import { clusterTable } from './demo/table.ts'
import { installMissing } from './machines/packages.ts'
import { whyNoNamespaces } from './machines/privileges.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'
import { hasContact, isDistributed, isFormed, isMeshed, isReady } from './machines/view.ts'
import { StatusWatch } from './machines/watch.ts'

/** The `--json` output. Times count from the first daemon's start, and are null for events that did not occur. */
interface Report {
  readonly nodes: number
  /** The leader's final status. */
  readonly status: StatusDocument | null
  readonly timings: Timings
  readonly checks: readonly Check[]
  readonly notChecked: readonly string[]
}

interface Timings {
  /** When a node first discovered another node. */
  firstContactMs: number | null
  /** When all nodes had the genesis. */
  formedMs: number | null
  /** When every node had a mesh path to every other node. */
  meshMs: number | null
  /** When every server was a healthy voter in the datastore. */
  distributionMs: number | null
}

async function main(args: readonly string[]): Promise<number> {
  const options = parseOptions(args)
  const narrator = new Narrator(options.json ? process.stderr : process.stdout)
  const removed = cleanStale('demo', { alsoKept: options.clean })
  if (removed.length > 0) narrator.print(`cleaned up after ${removed.length} earlier run(s)`)
  if (options.clean) return 0

  const environment = await prepare(options, narrator)
  try {
    const report = await runScenario(environment, options, narrator)
    if (options.json) process.stdout.write(`${JSON.stringify(report, null, 2)}\n`)
    if (options.isPlain) printClosing(environment, narrator)
    if (options.keep) keep(environment, narrator)
    return report.checks.every((item) => item.ok) ? 0 : 1
  } finally {
    await environment.destroy()
  }
}

/** Creates the machines in namespaces if possible. Otherwise, prints the reason and uses loopback addresses. */
async function prepare(options: DemoOptions, narrator: Narrator): Promise<DemoEnvironment> {
  const { nodes, rollout } = options
  let reason = options.loopback ? '--loopback was given' : whyNoNamespaces()
  const k3s = reason === null && options.k3s !== null ? await withBinary(options.k3s, narrator) : options.k3s
  try {
    const say = (line: string): void => narrator.print(line)
    if (reason === null) await installMissing('demo', say)
    if (reason === null && k3s?.hasKubelets === true) await installMissing('pods', say)
  } catch (error) {
    reason = inOneLine(error)
  }
  const program = await findProgram()
  try {
    if (reason === null) {
      const environment = await namespaces(program, nodes, k3s, options.isPlain || rollout !== null)
      narrator.print(
        `${nodes} machines in namespaces, on one switch, with the same configuration. They connect over WireGuard.`,
      )
      return environment
    }
  } catch (error) {
    reason = inOneLine(error)
  }
  if (k3s !== null) throw new Error(`k3s needs machines of its own: ${reason}`)
  if (rollout !== null) throw new Error(`${NO_LOOPBACK_ROLLOUT}: ${reason}`)
  narrator.print(`${nodes} daemons on loopback addresses, without a WireGuard mesh: ${reason}`)
  return loopback(program, nodes)
}

/** Shortens an error to its first line, which says what failed, and its last line, in which programs say why. */
function inOneLine(error: unknown): string {
  const [first = '', ...others] = errorText(error).trim().split('\n')
  return [first, ...others.slice(-1)].join(' ')
}

async function runScenario(
  environment: DemoEnvironment,
  options: DemoOptions,
  narrator: Narrator,
): Promise<Report> {
  const { nodes } = options
  const timings: Timings = { firstContactMs: null, formedMs: null, meshMs: null, distributionMs: null }
  const watch = new StatusWatch(() => environment.hosts, nodes > 5 ? 400 : 100)
  const checks: Check[] = []
  watch.onChange((change) => narrator.reportChange(change))
  watch.onChange(({ atMs }) => {
    const { view } = watch
    if (hasContact(view)) timings.firstContactMs ??= atMs
    if (isFormed(view, nodes)) timings.formedMs ??= atMs
    if (environment.kind === 'namespaces' && isMeshed(view, nodes)) timings.meshMs ??= atMs
    if (environment.distribution !== 'none' && isDistributed(view, nodes)) timings.distributionMs ??= atMs
  })
  narrator.heading('The machines form a cluster')
  watch.start()
  try {
    for (const host of environment.hosts) await environment.start(host)
    await watch
      .until(
        'a ready cluster',
        (view) => isReady(view, nodes) && isDistributed(view, nodes),
        environment.timeoutMs,
      )
      .catch((error: unknown) => {
        narrator.print(narrator.bad(errorText(error)))
        for (const host of environment.hosts)
          narrator.print(`${host.name}: ${host.log().split('\n').slice(-8).join('\n  ')}`)
      })
    const { keys } = environment
    const formed = await finalChecks(environment, watch.view, keys)
    narrator.heading('The cluster (* marks the leader)')
    narrator.print(clusterTable(environment.hosts, watch.view))
    checks.push(...formed)
    for (const [name, run] of scenariosOf(environment, options, watch, narrator)) {
      if (checks.every((item) => item.ok)) checks.push(...(await run()))
      else checks.push({ name, ok: false, seen: 'skipped because the cluster was unhealthy' })
    }
  } finally {
    watch.stop()
  }
  const report = {
    nodes,
    status: leaderStatus(watch.view),
    timings,
    checks,
    notChecked: environment.notChecked,
  }
  summarise(report, narrator)
  return report
}

type Scenario = readonly [name: string, run: () => Promise<Check[]>]

/** Lists the scenarios that follow the cluster's formation. */
function scenariosOf(
  environment: DemoEnvironment,
  options: DemoOptions,
  watch: StatusWatch,
  narrator: Narrator,
): Scenario[] {
  const { slots } = environment
  const scenarios: Scenario[] = []
  if (options.isPlain) scenarios.push(['chaos', () => killLeader(environment, watch, narrator)])
  if (options.chaos) scenarios.push(['chaos', () => chaos(environment, watch, narrator)])
  if (slots !== null) scenarios.push(['rollout', () => rollout(environment, slots, watch, options, narrator)])
  else if (options.isPlain) scenarios.push(['simulator', () => simulatedUpgrade(options.nodes, narrator)])
  return scenarios
}

function summarise({ timings, checks, notChecked }: Report, narrator: Narrator): void {
  narrator.heading('Checks')
  for (const { name, ok, seen } of checks) {
    // The names in the JSON report use the protocol's term.
    const text = name.replace('genesis', 'cluster ID')
    narrator.print(
      `${ok ? narrator.good('ok    ') : narrator.bad('FAILED')}  ${text}${seen === undefined ? '' : ` (${seen})`}`,
    )
  }
  for (const name of notChecked) narrator.print(`${narrator.warn('not checked')}  ${name}`)
  narrator.heading('Time from the first start')
  const times = [
    ['first contact', timings.firstContactMs],
    ['formed', timings.formedMs],
    ['mesh', timings.meshMs],
    ['datastore', timings.distributionMs],
  ] as const
  for (const [name, value] of times) {
    const seconds = value === null ? '-' : `${(value / 1_000).toFixed(2)} s`
    narrator.print(`${name.padEnd(13)}  ${seconds.padStart(8)}`)
  }
}

function keep(environment: DemoEnvironment, narrator: Narrator): void {
  environment.keep()
  narrator.heading('Left running')
  for (const host of environment.hosts) narrator.print(`${host.name}: ${environment.enter(host)}`)
  narrator.print('to end it: npm run demo -- --clean')
}

process.exitCode = await runCommand(USAGE, main)
