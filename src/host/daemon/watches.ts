/** Starts the periodic checks that find the causes of problems outside muster. They only report, and change nothing. */
import { performance as nodePerformance } from 'node:perf_hooks'
import { type HostProblem, hasTrait, isError } from '../../core/base/problem.ts'
import { fillingDiskProblems } from '../../core/status/filling-disks.ts'
import { pollEvery } from '../base/shared-timer.ts'
import { daemonSecrets } from '../observe/journal/daemon-secrets.ts'
import { checkFirewalls } from '../observe/preflight/firewall/firewall.ts'
import { checkDuplicateAddresses, checkRoutes } from '../observe/preflight/lan.ts'
import { noexecProblems, usedDisks } from '../observe/preflight/storage.ts'
import { volatileDataProblems } from '../observe/preflight/volatile-data.ts'
import { stoppedDaemonProblems } from '../observe/stopped-daemons.ts'
import type { DaemonContext } from './context.ts'

const POLL_INTERVAL_MS = 10_000
const SLOW_POLL_INTERVAL_MS = 30_000
const CHECK_INTERVAL_MAX_MS = 5 * 60_000
/** The daemon counts as overloaded if its event loop works or waits for a CPU for this share of the time. */
const OVERLOADED_UTILISATION = 0.5

type Problems = readonly HostProblem[]
type Check = (previous: Problems) => Promise<Problems>

export function startWatches(context: DaemonContext): void {
  const { config, core, redactor, identity, token } = context
  const { optionalFiles, listen } = config
  const machineConfig = () => ({ ...config, cluster: core.settings() })

  const readSymptoms = (): string =>
    core.driver
      .status()
      .problems.filter((problem) => hasTrait(problem, 'network-symptom'))
      .map(({ code }) => code)
      .join()

  if (!optionalFiles.isEmpty) {
    context.problemSources.push(() => optionalFiles.problems())
    context.cleanup.defer(
      pollEvery(POLL_INTERVAL_MS, () => {
        optionalFiles.reread()
        redactor.setSecrets(daemonSecrets(identity, token.all(), config))
      }),
    )
  }

  const checkDisks: Check = async (previous) =>
    fillingDiskProblems(await usedDisks(machineConfig()), core.settings().distribution, previous)

  // Until the cluster has formed, the preflight checks report these directories.
  const checkVolatileData: Check = async () => {
    if (core.committedSettings() === null) return []
    return volatileDataProblems({ ...machineConfig(), mayServe: core.driver.status().self.role === 'server' })
  }

  const checkAddresses: Check = async () => firstProblem(await checkDuplicateAddresses(listen))

  const checkFirewallRules: Check = async () => {
    const { cluster, nodes, self } = core.driver.status()
    if (cluster.id !== null && nodes.length === 1) return []

    const checks = await checkFirewalls({
      ...machineConfig(),
      ...(cluster.id !== null && { nodeName: self.name }),
    })
    const problems = checks.flatMap((check) => check.problems)
    // A machine that only opens connections itself can partly work, so the cluster is not marked as degraded.
    const certainBlockage = problems.find(isError)
    return certainBlockage === undefined ? [] : [{ ...certainBlockage, severity: 'warning' }]
  }

  context.problemSources.push(
    repeatCheck(context, POLL_INTERVAL_MS, checkDisks),
    repeatCheck(context, SLOW_POLL_INTERVAL_MS, checkVolatileData),
    repeatCheck(context, SLOW_POLL_INTERVAL_MS, async () => noexecProblems(machineConfig())),
    repeatCheck(context, SLOW_POLL_INTERVAL_MS, async () => firstProblem(await checkRoutes(listen))),
    // RFC 5227 forbids routine ARP probes.
    repeatCheck(
      context,
      SLOW_POLL_INTERVAL_MS,
      checkOnSymptoms(readSymptoms, checkAddresses, Number.POSITIVE_INFINITY),
    ),
    // Reading a firewall can take seconds, but an agent that cannot forward has no symptom.
    repeatCheck(
      context,
      SLOW_POLL_INTERVAL_MS,
      checkOnSymptoms(readSymptoms, checkFirewallRules, CHECK_INTERVAL_MAX_MS),
    ),
    watchStoppedDaemons(context),
  )
}

const firstProblem = (checks: readonly { readonly problems: Problems }[]): Problems =>
  checks.flatMap(({ problems }) => problems).slice(0, 1)

/** Repeats a check, and returns a function that gives its last result. A hanging check delays nothing else. */
function repeatCheck({ cleanup, bugs }: DaemonContext, intervalMs: number, check: Check): () => Problems {
  let problems: Problems = []
  let isRunning = false

  const run = async (): Promise<void> => {
    if (isRunning) return
    isRunning = true
    try {
      problems = await check(problems)
    } catch (error) {
      bugs.report('status.problems.machine', error)
    }
    isRunning = false
  }

  cleanup.defer(pollEvery(intervalMs, () => void run()))
  return () => problems
}

/**
 * Runs a check once, and again when the symptoms change. While symptoms or findings last, it repeats ever more rarely.
 * Overload causes symptoms too, and the check's programs would prolong it, so an overloaded daemon postpones the check.
 * @param routineIntervalMs how often the check runs without symptoms and findings
 */
function checkOnSymptoms(readSymptoms: () => string, check: Check, routineIntervalMs: number): Check {
  let lastSymptoms: string | null = null
  let changedAt = 0
  let checkedAt = 0
  let lastLoad = nodePerformance.eventLoopUtilization()
  return async (previous) => {
    const now = performance.now()
    const { utilization } = nodePerformance.eventLoopUtilization(lastLoad)
    lastLoad = nodePerformance.eventLoopUtilization()
    if (utilization > OVERLOADED_UTILISATION && now < checkedAt + CHECK_INTERVAL_MAX_MS) return previous

    const currentSymptoms = readSymptoms()
    const isQuiet = currentSymptoms === '' && previous.length === 0
    // The interval grows to a tenth of the time for which the symptoms have stayed the same.
    const intervalMs = isQuiet
      ? routineIntervalMs
      : Math.min(CHECK_INTERVAL_MAX_MS, (checkedAt - changedAt) / 10)
    if (currentSymptoms === lastSymptoms && now < checkedAt + intervalMs) return previous

    if (currentSymptoms !== lastSymptoms || isQuiet) changedAt = now
    lastSymptoms = currentSymptoms
    checkedAt = now
    return await check(previous)
  }
}

/** Reports a stopped daemon from the second probe on, which ignores a restart, and only until the daemon is back. */
function watchStoppedDaemons(context: DaemonContext): () => Problems {
  const { driver } = context.core
  let suspected: Problems = []
  const confirmedProblems = repeatCheck(context, POLL_INTERVAL_MS, async () => {
    const previousCodes = suspected.map(({ code }) => code)
    const isAnyUnreachable = driver.clusterMembers().some(({ alive }) => !alive)
    suspected = isAnyUnreachable ? await stoppedDaemonProblems(driver.status()) : []
    return suspected.filter(({ code }) => previousCodes.includes(code))
  })

  return () =>
    confirmedProblems().filter(({ code }) =>
      driver.clusterMembers().some(({ name, alive }) => !alive && code === `node.no-daemon.${name}`),
    )
}
