/** Starts the periodic checks that find the causes of problems outside muster. They only report, and change nothing. */
import type { HostProblem } from '../../core/base/problem.ts'
import { fillingDiskProblems } from '../../core/status/filling-disks.ts'
import { isNetworkSymptom } from '../../core/status/known-causes.ts'
import { pollEvery } from '../base/shared-timer.ts'
import { ownSecrets } from '../observe/journal/own-secrets.ts'
import { checkFirewalls } from '../observe/preflight/firewall/firewall.ts'
import { checkOwnAddresses, checkRoutes } from '../observe/preflight/lan.ts'
import { noexecProblems, usedDisks } from '../observe/preflight/storage.ts'
import { stoppedDaemonProblems } from '../observe/stopped-daemons.ts'
import type { DaemonContext } from './context.ts'

const POLL_MS = 10_000
const SLOW_POLL_MS = 30_000
const REST_MAX_MS = 5 * 60_000

type Problems = readonly HostProblem[]
type Check = (before: Problems) => Promise<Problems>

export function startWatches(base: DaemonContext): void {
  const { config, core, redactor, identity, token } = base
  const { optionalFiles, listen } = config
  const machine = () => ({ ...config, cluster: core.settings() })

  const symptoms = (): string =>
    core.driver
      .status()
      .problems.filter(isNetworkSymptom)
      .map(({ code }) => code)
      .join()

  if (!optionalFiles.isEmpty) {
    base.problems.push(() => optionalFiles.problems())
    base.opened.defer(
      pollEvery(POLL_MS, () => {
        optionalFiles.reread()
        redactor.setSecrets(ownSecrets(identity, token.all(), config))
      }),
    )
  }

  const disks: Check = async (before) =>
    fillingDiskProblems(await usedDisks(machine()), core.settings().distribution, before)

  const addresses: Check = async () => firstProblem(await checkOwnAddresses(listen))

  const firewalls: Check = async () => {
    const { cluster, nodes, self } = core.driver.status()
    if (cluster.id !== null && nodes.length === 1) return []
    const checks = await checkFirewalls({ ...machine(), ...(cluster.id !== null && { nodeName: self.name }) })
    const problems = checks.flatMap((check) => check.problems)
    // A machine that only opens connections itself can partly work, so the cluster is not marked as degraded.
    const certain = problems.find(({ severity }) => severity === 'error')
    return certain === undefined ? [] : [{ ...certain, severity: 'warning' }]
  }

  base.problems.push(
    watch(base, POLL_MS, disks),
    watch(base, SLOW_POLL_MS, async () => noexecProblems(machine())),
    watch(base, SLOW_POLL_MS, async () => firstProblem(await checkRoutes(listen))),
    // RFC 5227 forbids routine ARP probes.
    watch(base, SLOW_POLL_MS, onSymptoms(symptoms, addresses, Number.POSITIVE_INFINITY)),
    // Reading a firewall can take seconds, but an agent that cannot forward has no symptom.
    watch(base, SLOW_POLL_MS, onSymptoms(symptoms, firewalls, REST_MAX_MS)),
    watchStoppedDaemons(base),
  )
}

const firstProblem = (checks: readonly { readonly problems: Problems }[]): Problems =>
  checks.flatMap(({ problems }) => problems).slice(0, 1)

/** Repeats a check, and returns a function that gives its last result. A hanging check delays nothing else. */
function watch({ opened, bugs }: DaemonContext, everyMs: number, check: Check): () => Problems {
  let problems: Problems = []
  let isRunning = false

  const run = async (): Promise<void> => {
    if (isRunning) return
    isRunning = true
    try {
      problems = await check(problems)
    } catch (error) {
      bugs.note('status.problems.machine', error)
    }
    isRunning = false
  }

  opened.defer(pollEvery(everyMs, () => void run()))
  return () => problems
}

/**
 * Runs a check once, and again when the symptoms change. While symptoms or findings last, it repeats ever more rarely.
 * @param routineIntervalMs how often the check runs without symptoms and findings
 */
function onSymptoms(symptoms: () => string, check: Check, routineIntervalMs: number): Check {
  let known: string | null = null
  let changedAt = 0
  let checkedAt = 0
  return async (before) => {
    const current = symptoms()
    const now = performance.now()
    const isQuiet = current === '' && before.length === 0
    const intervalMs = isQuiet ? routineIntervalMs : Math.min(REST_MAX_MS, (checkedAt - changedAt) / 10)
    if (current === known && now < checkedAt + intervalMs) return before

    if (current !== known || isQuiet) changedAt = now
    known = current
    checkedAt = now
    return await check(before)
  }
}

/** Reports a stopped daemon from the second probe on, which ignores a restart, and only until the daemon is back. */
function watchStoppedDaemons(base: DaemonContext): () => Problems {
  const { driver } = base.core
  let suspected: Problems = []
  const confirmed = watch(base, POLL_MS, async () => {
    const before = suspected.map(({ code }) => code)
    const isAnyUnreachable = driver.clusterMembers().some(({ alive }) => !alive)
    suspected = isAnyUnreachable ? await stoppedDaemonProblems(driver.status()) : []
    return suspected.filter(({ code }) => before.includes(code))
  })
  return () =>
    confirmed().filter(({ code }) =>
      driver.clusterMembers().some(({ name, alive }) => !alive && code === `node.no-daemon.${name}`),
    )
}
