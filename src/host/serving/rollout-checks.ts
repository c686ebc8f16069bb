/**
 * Checks that this machine can run pods and serve traffic, before and after its rollout step. The results from before
 * the step (the baseline) are saved to disk, so that they can be compared after a reboot.
 */

import { randomBytes } from 'node:crypto'
import { errorText } from '../../core/base/error-text.ts'
import type { ServingEvent, ServingSpec } from '../../core/serving/types.ts'
import {
  awaitedPods,
  type Baseline,
  type CheckOutcome,
  type CheckOutcomes,
  comparePrerequisites,
  compareWithBaseline,
  failedOutcome,
  failurePrefix,
  isWaived,
  mapChecks,
  outcomeBefore,
  PASSED,
  POD_CHECKS,
  POLICY_CHECKS,
  readyWorkloads,
  SERVING_CHECKS,
  type ServingCheck,
  SKIP_ANNOTATION,
  skippedOutcome,
  summarizeOutcomes,
  unknownOutcome,
  type WorkloadPod,
  withoutStaleStatus,
} from '../../core/serving/verdict.ts'
import type { WriteLog } from '../base/log/log.ts'
import type { EntryPoint, NodeScan } from './node-scan.ts'
import { type PodNetwork, uniformPodNetwork } from './pod-probes.ts'
import type { TestPodRequest } from './test-pod.ts'

export interface CheckedMachine {
  hasKubernetes(): boolean
  /** Returns containerd's pause image, or null if the machine does not use the containerd built into k3s or k0s. */
  sandboxImage(): string | null
  /** Whether k3s or k0s has started and is ready. */
  isReady(): boolean
  /**
   * Reads this Node's pods and the addresses that its network checks connect to. Returns null if the Node does not
   * exist, and throws if the Kubernetes API is unavailable.
   */
  scanNode(pod: TestPodRequest): Promise<NodeScan | null>
  runningContainers(): Promise<ReadonlyMap<string, string>>
  probeFromPod(pid: string, scan: NodeScan): Promise<PodNetwork>
  probeEntryPoint(entryPoint: EntryPoint): Promise<CheckOutcome>
  probeFromLan(port: number): Promise<CheckOutcome>
  probeVolumes(paths: NodeScan['volumes']): Promise<CheckOutcome>
  probeInbound(): Promise<CheckOutcome>
  prerequisites(): Promise<Record<string, boolean>>
  uncordon(): Promise<void>
  saveBaseline(baseline: Baseline): Promise<void>
  withoutSecrets(text: string): string
  report(event: ServingEvent): void
  readonly log: WriteLog
}

/** The progress of the pod and network checks that run on this machine before or after a rollout changes it. */
interface CheckRun {
  readonly spec: ServingSpec
  /** A random ID for the test pod, so that a pod from before the machine's upgrade is not mistaken for a new one. */
  readonly podId: string
  readonly startedAt: number
  /** The monotonic time when the test pod first left the `starting` state, or null if it is still starting. */
  settledAt: number | null
  /** The health checks that have passed at least once. Later failures of these checks are ignored. */
  readonly passed: Set<ServingCheck>
  pods: readonly WorkloadPod[]
  podFailure: string | null
  lastMeasured: CheckOutcomes | null
  isPodRefused: boolean
  hasSaveFailed: boolean
  isDone: boolean
}

const ROUND_INTERVAL_MS = 1_000
const OVERDUE_ROUND_INTERVAL_MS = 10_000
const IDLE_INTERVAL_MS = 3_600_000
/**
 * How long failing health checks are retried before a rollout changes this machine. Retries are needed, because a new
 * test pod's network takes time to come up.
 */
const BASELINE_RETRY_WINDOW_MS = 15_000
/** The retry time if only checks fail that an owner may block on purpose, which would delay every rollout. */
const POLICY_RETRY_WINDOW_MS = 5_000

const newRun = (spec: ServingSpec): CheckRun => ({
  spec,
  podId: randomBytes(6).toString('hex'),
  startedAt: performance.now(),
  settledAt: null,
  passed: new Set(),
  pods: [],
  podFailure: null,
  lastMeasured: null,
  isPodRefused: false,
  hasSaveFailed: false,
  isDone: false,
})

const hasRetried = ({ settledAt }: CheckRun, windowMs: number): boolean =>
  performance.now() >= (settledAt ?? Infinity) + windowMs

export class RolloutChecks {
  readonly #machine: CheckedMachine
  #storedBaseline: Baseline | null
  #rolloutRun: CheckRun | null = null
  #requestedRun: CheckRun | null = null
  /** Whether a health check pod may still exist and need deleting, for example after an OS rollback or a power cut. */
  #mayHavePod: boolean

  constructor(machine: CheckedMachine, storedBaseline: Baseline | null) {
    this.#machine = machine
    this.#storedBaseline = storedBaseline
    this.#mayHavePod = storedBaseline?.image != null
  }

  apply(spec: ServingSpec | null): void {
    this.#rolloutRun = spec && newRun(spec)
  }

  /**
   * Checks on request, outside a rollout, that this machine can run pods and serve traffic. Calls with the same `id`
   * share one test pod.
   * @returns the reason for a failure, or null if the checks pass
   */
  async checkNow(id: string): Promise<string | null> {
    // Do not run health checks on request while a rollout runs its own, as each would delete the other's test pod.
    if (this.#rolloutRun?.isDone === false) return 'a rollout is checking this machine'

    const image = this.#machine.sandboxImage()
    if (image === null) return null
    if (this.#requestedRun?.spec.change !== id) {
      this.#requestedRun = newRun({
        change: id,
        phase: 'after',
        isTrial: false,
        revision: 0,
        baselineTimeoutMs: 0,
        deadlineMs: 0,
      })
    }

    const outcomes = await this.#runRound(this.#requestedRun, image, null)
    const check = SERVING_CHECKS.find(
      (candidate) =>
        !POLICY_CHECKS.includes(candidate) && ['failed', 'unknown'].includes(outcomes[candidate].state),
    )
    return check === undefined ? null : `${failurePrefix(check)}: ${outcomes[check].reason}`
  }

  get awaitsBaseline(): boolean {
    return this.#rolloutRun?.spec.phase === 'before' && !this.#rolloutRun.isDone
  }

  get isVerifying(): boolean {
    return this.#rolloutRun?.spec.phase === 'after' && !this.#rolloutRun.isDone
  }

  /** Whether the pod, Service or Ingress check failed, or had no result, before the current rollout step. */
  get wasBroken(): boolean {
    const outcomes = this.#rolloutRun && this.#baselineOf(this.#rolloutRun)?.outcomes
    const states = ['pod', 'service', 'ingress'].map((check) => outcomes?.[check]?.state)
    return states.includes('failed') || states.includes('unknown')
  }

  #baselineOf({ spec }: CheckRun): Baseline | null {
    return this.#storedBaseline?.change === spec.change ? this.#storedBaseline : null
  }

  /** Runs this machine's pending pod and network checks, and returns the milliseconds to wait before the next call. */
  async reconcile(): Promise<number> {
    const run = this.#rolloutRun
    if (run?.isDone === false) {
      await (run.spec.phase === 'before' ? this.#recordBaseline(run) : this.#verify(run))
      if (!run.isDone) return isOverdue(run) ? OVERDUE_ROUND_INTERVAL_MS : ROUND_INTERVAL_MS
    }

    // A scan without a pod request deletes the test pod.
    if (this.#mayHavePod) await this.#machine.scanNode(null)
    this.#mayHavePod = false
    return IDLE_INTERVAL_MS
  }

  async #recordBaseline(run: CheckRun): Promise<void> {
    const { sandboxImage, report, log } = this.#machine
    const { change, baselineTimeoutMs, deadlineMs } = run.spec
    if (this.#baselineOf(run) === null) {
      const image = sandboxImage()
      const outcomes = await this.#runRound(run, image, [])

      const states = SERVING_CHECKS.map((check) => outcomes[check].state)
      const mayBeIntended = SERVING_CHECKS.every(
        (check) => outcomes[check].state !== 'failed' || POLICY_CHECKS.includes(check),
      )
      const retryMs = mayBeIntended ? POLICY_RETRY_WINDOW_MS : BASELINE_RETRY_WINDOW_MS
      const mayImprove =
        states.includes('unknown') || (states.includes('failed') && !hasRetried(run, retryMs))
      if (mayImprove && elapsedMs(run) < baselineTimeoutMs) return

      const workloads = readyWorkloads(run.pods, deadlineMs)
      const baseline = {
        change,
        image,
        outcomes,
        workloads,
        prerequisites: await this.#machine.prerequisites(),
      }

      if (!(await this.#saveBaseline(run, baseline))) return
      this.#storedBaseline = baseline
      log('info', 'serving.baseline', { ...summarizeOutcomes(outcomes), tookMs: elapsedMs(run) })
    }
    run.isDone = true
    report({ kind: 'serving.baseline', change })
  }

  /**
   * Saves the health check results from before a rollout changes this machine. Returns whether the change may begin.
   */
  async #saveBaseline(run: CheckRun, baseline: Baseline): Promise<boolean> {
    const { saveBaseline, report, log } = this.#machine
    try {
      await saveBaseline(baseline)
      return true
    } catch (error) {
      if (!run.hasSaveFailed) log('warn', 'serving.baseline-not-saved', { message: errorText(error) })
      run.hasSaveFailed = true
      // The health check results could not be saved. Block only an OS upgrade, which compares against them after the
      // reboot. Other rollouts continue, so that a full disk cannot block a rollback or a command that frees space.
      if (!run.spec.isTrial) return true
      const failure = `the serving checks cannot save their baseline: ${errorText(error)}`
      report({
        kind: 'serving.result',
        spec: run.spec,
        result: { failure, skipped: null, isOverdue: false },
      })
      return false
    }
  }

  async #verify(run: CheckRun): Promise<void> {
    const { hasKubernetes, sandboxImage, isReady, uncordon, report, log } = this.#machine
    const baseline = this.#baselineOf(run)
    // Wait for k3s or k0s to start, because the pause image is read from the containerd configuration it generates.
    if (baseline === null && !isReady()) return

    // If the baseline was taken without a pause image, the pod checks stay off. Otherwise prefer the current image.
    const image = baseline?.image === null ? null : (sandboxImage() ?? baseline?.image ?? null)
    const areWorkloadsKnown = baseline !== null && outcomeBefore(baseline, 'workloads').state !== 'unknown'
    const workloads = areWorkloadsKnown ? baseline.workloads : null
    const currentOutcomes = await this.#runRound(run, image, workloads)
    const outcomes = compareWithBaseline(baseline, currentOutcomes, optionalIfUnknown(run, baseline))

    // Without Kubernetes, the checks of pods are not missing, so the status does not list them.
    const summary = { ...summarizeOutcomes(outcomes), ...(!hasKubernetes() && { skipped: null }) }
    run.isDone = summary.failure === null
    if (run.isDone) log('info', 'serving.passed', { skipped: summary.skipped, tookMs: elapsedMs(run) })
    report({ kind: 'serving.result', spec: run.spec, result: { ...summary, isOverdue: isOverdue(run) } })

    // Uncordon the node if the only remaining failure is that its earlier workloads are not ready. A pod with a local
    // volume cannot run elsewhere, and stays pending while the node is cordoned.
    const onlyWorkloadsFail =
      SERVING_CHECKS.find((check) => outcomes[check].state === 'failed') === 'workloads'
    const isPodWaiting = awaitedPods(workloads, run.pods).some((pod) => !pod.isScheduled)
    // Also uncordon the node if muster's test pod is rejected while an evicted pod is pending. The pending pod may be
    // an admission webhook that can run only here, and no pod can be created until it is back.
    if ((onlyWorkloadsFail || run.isPodRefused) && isPodWaiting && run === this.#rolloutRun) await uncordon()
  }

  async #runRound(
    run: CheckRun,
    image: string | null,
    workloads: Baseline['workloads'] | null,
  ): Promise<CheckOutcomes> {
    let outcomes: CheckOutcomes
    try {
      outcomes = await this.#measure(run, image, workloads)
      run.lastMeasured = outcomes
    } catch (error) {
      // Keep each check's previous failure reason in its message, so that a transient API error does not hide the
      // cause.
      outcomes = mapChecks((check) => {
        const lastOutcome = run.lastMeasured?.[check]
        const previousReason = lastOutcome?.state === 'failed' ? `${lastOutcome.reason}; now ` : ''
        return unknownOutcome(`${previousReason}Kubernetes does not answer: ${errorText(error)}`)
      })
    }

    for (const check of SERVING_CHECKS) if (outcomes[check].state === 'passed') run.passed.add(check)
    // After a rollout step, check the apps in every round, even if they were ready earlier. Containers that survived a
    // k3s restart may still stop later.
    if (run.spec.phase === 'after') run.passed.delete('workloads')

    return mapChecks((check) =>
      run.passed.has(check)
        ? PASSED
        : { ...outcomes[check], reason: this.#machine.withoutSecrets(outcomes[check].reason) },
    )
  }

  async #measure(
    run: CheckRun,
    image: string | null,
    workloads: Baseline['workloads'] | null,
  ): Promise<CheckOutcomes> {
    const machine = this.#machine
    const system = comparePrerequisites(this.#baselineOf(run)?.prerequisites, await machine.prerequisites())

    // Without the checks of pods, only a new image is checked, because the machine may have no Node to annotate.
    const withoutPods = async (reason: string): Promise<CheckOutcomes> => {
      const isChecked = run.spec.isTrial && !(system.state === 'failed' && (await this.#skipsSystemCheck()))
      return { ...mapChecks(() => skippedOutcome(reason)), ...(isChecked && { system }) }
    }

    if (image === null) return await withoutPods('no built-in containerd')

    // Delete the test pod as soon as no check needs it, because it counts towards the Node's pod limit.
    const isRequired = (check: ServingCheck): boolean =>
      ['passed', 'unknown'].includes(outcomeBefore(this.#baselineOf(run), check).state)

    const needsPod = POD_CHECKS.some((check) => isRequired(check) && !run.passed.has(check))
    this.#mayHavePod = true
    const scan = await machine.scanNode(needsPod ? { id: run.podId, image } : null)
    if (scan === null) return await withoutPods('the machine has no Node')

    const containerPids = await machine.runningContainers()
    run.pods = scan.pods.map((pod) => withoutStaleStatus(pod, containerPids))
    const [awaitedPod] = awaitedPods(workloads, run.pods)

    const { entryPoint } = scan
    const noIngress = skippedOutcome('no ready Ingress controller')
    const [podOutcomes, ingress, lan] = await Promise.all([
      this.#checkPod(run, scan, containerPids),
      entryPoint === null ? noIngress : machine.probeEntryPoint(entryPoint),
      entryPoint === null || run.passed.has('lan') ? noIngress : machine.probeFromLan(entryPoint.nodePort),
    ])
    const outcomes: CheckOutcomes = {
      ...podOutcomes,
      ingress,
      lan,
      volumes: await machine.probeVolumes(scan.volumes),
      system,
      workloads:
        awaitedPod === undefined
          ? PASSED
          : failedOutcome(`${awaitedPod.owner} is not ready again: ${awaitedPod.reason}`),
    }

    const mayRepeat =
      run.spec.phase === 'before' &&
      !hasRetried(run, POLICY_RETRY_WINDOW_MS) &&
      elapsedMs(run) < run.spec.baselineTimeoutMs / 2
    return mapChecks((check) => {
      if (isWaived(scan.skipAnnotation, check)) return skippedOutcome(`the Node has ${SKIP_ANNOTATION}`)
      const { state, reason } = outcomes[check]
      // A probe without a result is repeated first, because a check that the baseline skips stays off for the step.
      if (state !== 'unknown' || mayRepeat) return outcomes[check]
      // The machine cannot run this check. If the check passed before, the change may have broken what it needs.
      return outcomeBefore(this.#baselineOf(run), check).state === 'passed'
        ? failedOutcome(reason)
        : skippedOutcome(reason)
    })
  }

  async #skipsSystemCheck(): Promise<boolean> {
    if (!this.#machine.hasKubernetes()) return false
    // Ignore an error, which a lost network would cause, so that the failed check is reported instead.
    const scan = await this.#machine.scanNode(null).catch(() => null)
    return isWaived(scan?.skipAnnotation ?? '', 'system')
  }

  async #checkPod(
    run: CheckRun,
    scan: NodeScan,
    containerPids: ReadonlyMap<string, string>,
  ): Promise<PodNetwork & Pick<CheckOutcomes, 'pod' | 'inbound'>> {
    const { state, container = '', reason } = scan.testPod
    run.isPodRefused = state === 'refused'
    if (state !== 'starting') run.settledAt ??= performance.now()
    // Remember why the test pod failed, because its replacement will at first only report that it is starting.
    if (state === 'failing') run.podFailure = reason

    if (state !== 'running') {
      const pod =
        state === 'full'
          ? skippedOutcome('the Node is full')
          : failedOutcome(`a new pod does not start: ${run.podFailure ?? reason}`)
      return { pod, inbound: pod, ...uniformPodNetwork(pod) }
    }

    const pid = containerPids.get(container)
    const [network, inbound] = await Promise.all([
      pid === undefined
        ? uniformPodNetwork(unknownOutcome('the process of the test pod is not visible'))
        : this.#machine.probeFromPod(pid, scan),
      run.passed.has('inbound') ? PASSED : this.#machine.probeInbound(),
    ])
    return { pod: PASSED, inbound, ...network }
  }
}

/** Returns the health checks that may fail after a rollout step if it is unknown whether they passed before it. */
function optionalIfUnknown(run: CheckRun, baseline: Baseline | null): readonly ServingCheck[] {
  // The Kubernetes API was already down before this rollout step. Tolerate all failed checks, because the rollout may
  // be the fix and may have to reach every machine first. Only a newly booted OS image must still pass them.
  if (baseline !== null) return run.spec.isTrial ? [] : SERVING_CHECKS
  // Nothing records which apps were ready before this step. An app may have been broken all along, so wait for unready
  // apps for only half of the timeout.
  return elapsedMs(run) >= run.spec.deadlineMs / 2 ? [...POLICY_CHECKS, 'workloads'] : []
}

const elapsedMs = ({ startedAt }: CheckRun): number => Math.round(performance.now() - startedAt)
const isOverdue = (run: CheckRun): boolean => elapsedMs(run) >= run.spec.deadlineMs
