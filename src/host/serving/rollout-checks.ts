/**
 * Checks that this machine can run pods and serve traffic, before and after its rollout step. The results from before
 * the step (the baseline) are saved to disk, so that they can be compared after a reboot.
 */

import { randomBytes } from 'node:crypto'
import { errorText } from '../../core/base/error-text.ts'
import type { ServingEvent, ServingOrder } from '../../core/serving/types.ts'
import {
  awaitedPods,
  type Baseline,
  CHECKS,
  type Check,
  compare,
  comparePrerequisites,
  failed,
  failurePrefix,
  isWaived,
  mapChecks,
  type Outcome,
  type Outcomes,
  outcomeBefore,
  PASSED,
  POD_CHECKS,
  POLICY_CHECKS,
  readyWorkloads,
  SKIP_ANNOTATION,
  skipped,
  summarize,
  unknown,
  type WorkloadPod,
  withoutStaleStatus,
} from '../../core/serving/verdict.ts'
import type { WriteLog } from '../base/log/log.ts'
import { type PodNetwork, wholePodNetwork } from './pod-probes.ts'
import type { EntryPoint, Survey } from './survey.ts'
import type { TestPodRequest } from './test-pod.ts'

export interface CheckedMachine {
  hasKubernetes(): boolean
  /** Returns containerd's pause image, or null if the machine does not use the containerd built into k3s or k0s. */
  sandboxImage(): string | null
  /** Whether k3s or k0s has started and is ready. */
  isReady(): boolean
  /** Whether this machine can start a test pod. Agents need a server newer than muster 0.3.0 to create it for them. */
  canSurvey(): boolean
  /**
   * Reads this Node's pods and the addresses that its network checks connect to. Returns null if the Node does not
   * exist, and throws if the Kubernetes API is unavailable.
   */
  survey(pod: TestPodRequest): Promise<Survey | null>
  runningContainers(): Promise<ReadonlyMap<string, string>>
  probeFromPod(pid: string, survey: Survey): Promise<PodNetwork>
  probeEntryPoint(entryPoint: EntryPoint): Promise<Outcome>
  probeFromLan(port: number): Promise<Outcome>
  probeVolumes(paths: Survey['volumes']): Promise<Outcome>
  probeInbound(): Promise<Outcome>
  prerequisites(): Promise<Record<string, boolean>>
  uncordon(): Promise<void>
  saveBaseline(baseline: Baseline): Promise<void>
  withoutSecrets(text: string): string
  report(event: ServingEvent): void
  readonly log: WriteLog
}

/** The progress of the pod and network checks that run on this machine before or after a rollout changes it. */
interface Run {
  readonly order: ServingOrder
  /** A random ID for the test pod, so that a pod from before the machine's upgrade is not mistaken for a new one. */
  readonly podId: string
  readonly startedAt: number
  /** The monotonic time when the test pod first left the `starting` state, or null if it is still starting. */
  settledAt: number | null
  /** The health checks that have passed at least once. Later failures of these checks are ignored. */
  readonly passed: Set<Check>
  pods: readonly WorkloadPod[]
  podFailure: string | null
  lastMeasured: Outcomes | null
  isPodRefused: boolean
  hasSaveFailed: boolean
  isDone: boolean
}

const ROUND_MS = 1_000
const SLOW_ROUND_MS = 10_000
const IDLE_MS = 3_600_000
/**
 * How long failing health checks are retried before a rollout changes this machine. Retries are needed, because a new
 * test pod's network takes time to come up.
 */
const BASELINE_RETRY_MS = 15_000
/** The retry time if only checks fail that an owner may block on purpose, which would delay every rollout. */
const POLICY_RETRY_MS = 5_000

const newRun = (order: ServingOrder): Run => ({
  order,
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

const hasRetried = ({ settledAt }: Run, ms: number): boolean =>
  performance.now() >= (settledAt ?? Infinity) + ms

export class RolloutChecks {
  readonly #machine: CheckedMachine
  #stored: Baseline | null
  #run: Run | null = null
  #requested: Run | null = null
  /** Whether a health check pod may still exist and need deleting, for example after an OS rollback or a power cut. */
  #mayHavePod: boolean

  constructor(machine: CheckedMachine, stored: Baseline | null) {
    this.#machine = machine
    this.#stored = stored
    this.#mayHavePod = stored?.image != null
  }

  apply(order: ServingOrder | null): void {
    this.#run = order && newRun(order)
  }

  /**
   * Checks on request, outside a rollout, that this machine can run pods and serve traffic. Calls with the same `id`
   * share one test pod.
   * @returns the reason for a failure, or null if the checks pass
   */
  async checkNow(id: string): Promise<string | null> {
    // Do not run health checks on request while a rollout runs its own, as each would delete the other's test pod.
    if (this.#run?.isDone === false) return 'a rollout is checking this machine'
    const image = this.#machine.sandboxImage()
    if (image === null) return null
    if (this.#requested?.order.change !== id) {
      this.#requested = newRun({
        change: id,
        phase: 'after',
        isTrial: false,
        revision: 0,
        baselineMs: 0,
        deadlineMs: 0,
      })
    }
    const outcomes = await this.#round(this.#requested, image, null)
    const check = CHECKS.find(
      (each) => !POLICY_CHECKS.includes(each) && ['failed', 'unknown'].includes(outcomes[each].state),
    )
    return check === undefined ? null : `${failurePrefix(check)}: ${outcomes[check].reason}`
  }

  get awaitsBaseline(): boolean {
    return this.#run?.order.phase === 'before' && !this.#run.isDone
  }

  get isVerifying(): boolean {
    return this.#run?.order.phase === 'after' && !this.#run.isDone
  }

  /** Whether the pod, Service or Ingress check failed, or had no result, before the current rollout step. */
  get wasBroken(): boolean {
    const outcomes = this.#run && this.#baselineOf(this.#run)?.outcomes
    const states = ['pod', 'service', 'ingress'].map((check) => outcomes?.[check]?.state)
    return states.includes('failed') || states.includes('unknown')
  }

  #baselineOf({ order }: Run): Baseline | null {
    return this.#stored?.change === order.change ? this.#stored : null
  }

  /** Runs this machine's pending pod and network checks, and returns the milliseconds to wait before the next call. */
  async reconcile(): Promise<number> {
    const run = this.#run
    if (run?.isDone === false) {
      await (run.order.phase === 'before' ? this.#recordBaseline(run) : this.#verify(run))
      if (!run.isDone) return isOverdue(run) ? SLOW_ROUND_MS : ROUND_MS
    }
    if (this.#mayHavePod) await this.#machine.survey(null)
    this.#mayHavePod = false
    return IDLE_MS
  }

  async #recordBaseline(run: Run): Promise<void> {
    const { sandboxImage, report, log } = this.#machine
    const { change, baselineMs, deadlineMs } = run.order
    if (this.#baselineOf(run) === null) {
      const image = sandboxImage()
      const outcomes = await this.#round(run, image, [])
      const states = CHECKS.map((check) => outcomes[check].state)
      const mayBeIntended = CHECKS.every(
        (check) => outcomes[check].state !== 'failed' || POLICY_CHECKS.includes(check),
      )
      const retryMs = mayBeIntended ? POLICY_RETRY_MS : BASELINE_RETRY_MS
      const mayImprove =
        states.includes('unknown') || (states.includes('failed') && !hasRetried(run, retryMs))
      if (mayImprove && elapsedMs(run) < baselineMs) return
      const workloads = readyWorkloads(run.pods, deadlineMs)
      const baseline = {
        change,
        image,
        outcomes,
        workloads,
        prerequisites: await this.#machine.prerequisites(),
      }
      if (!(await this.#save(run, baseline))) return
      this.#stored = baseline
      log('info', 'serving.baseline', { ...summarize(outcomes), tookMs: elapsedMs(run) })
    }
    run.isDone = true
    report({ kind: 'serving.baseline', change })
  }

  /**
   * Saves the health check results from before a rollout changes this machine. Returns whether the change may begin.
   */
  async #save(run: Run, baseline: Baseline): Promise<boolean> {
    const { saveBaseline, report, log } = this.#machine
    try {
      await saveBaseline(baseline)
      return true
    } catch (error) {
      if (!run.hasSaveFailed) log('warn', 'serving.baseline-not-saved', { message: errorText(error) })
      run.hasSaveFailed = true
      // The health check results could not be saved. Block only an OS upgrade, which compares against them after the
      // reboot. Other rollouts continue, so that a full disk cannot block a rollback or a command that frees space.
      if (!run.order.isTrial) return true
      const failure = `the serving checks cannot save their baseline: ${errorText(error)}`
      report({
        kind: 'serving.result',
        order: run.order,
        result: { failure, skipped: null, isOverdue: false },
      })
      return false
    }
  }

  async #verify(run: Run): Promise<void> {
    const { hasKubernetes, sandboxImage, isReady, uncordon, report, log } = this.#machine
    const baseline = this.#baselineOf(run)
    // Wait for k3s or k0s to start, because the pause image is read from the containerd configuration it generates.
    if (baseline === null && !isReady()) return
    const image = baseline?.image === null ? null : (sandboxImage() ?? baseline?.image ?? null)
    const isKnown = baseline !== null && outcomeBefore(baseline, 'workloads').state !== 'unknown'
    const workloads = isKnown ? baseline.workloads : null
    const current = await this.#round(run, image, workloads)
    const outcomes = compare(baseline, current, optionalIfUnknown(run, baseline))
    // Without Kubernetes, the checks of pods are not missing, so the status does not list them.
    const summary = { ...summarize(outcomes), ...(!hasKubernetes() && { skipped: null }) }
    run.isDone = summary.failure === null
    if (run.isDone) log('info', 'serving.passed', { skipped: summary.skipped, tookMs: elapsedMs(run) })
    report({ kind: 'serving.result', order: run.order, result: { ...summary, isOverdue: isOverdue(run) } })
    // Uncordon the node if the only remaining failure is that its earlier workloads are not ready. A pod with a local
    // volume cannot run elsewhere, and stays pending while the node is cordoned.
    const onlyWorkloadsFail = CHECKS.find((check) => outcomes[check].state === 'failed') === 'workloads'
    const isPodWaiting = awaitedPods(workloads, run.pods).some((pod) => !pod.isScheduled)
    // Also uncordon the node if muster's test pod is rejected while an evicted pod is pending. The pending pod may be
    // an admission webhook that can run only here, and no pod can be created until it is back.
    if ((onlyWorkloadsFail || run.isPodRefused) && isPodWaiting && run === this.#run) await uncordon()
  }

  async #round(run: Run, image: string | null, workloads: Baseline['workloads'] | null): Promise<Outcomes> {
    let outcomes: Outcomes
    try {
      outcomes = await this.#measure(run, image, workloads)
      run.lastMeasured = outcomes
    } catch (error) {
      // Keep each check's previous failure reason in its message, so that a transient API error does not hide the
      // cause.
      outcomes = mapChecks((check) => {
        const last = run.lastMeasured?.[check]
        const known = last?.state === 'failed' ? `${last.reason}; now ` : ''
        return unknown(`${known}Kubernetes does not answer: ${errorText(error)}`)
      })
    }
    for (const check of CHECKS) if (outcomes[check].state === 'passed') run.passed.add(check)
    // After a rollout step, check the apps in every round, even if they were ready earlier. Containers that survived a
    // k3s restart may still stop later.
    if (run.order.phase === 'after') run.passed.delete('workloads')
    return mapChecks((check) =>
      run.passed.has(check)
        ? PASSED
        : { ...outcomes[check], reason: this.#machine.withoutSecrets(outcomes[check].reason) },
    )
  }

  async #measure(run: Run, image: string | null, workloads: Baseline['workloads'] | null): Promise<Outcomes> {
    const machine = this.#machine
    const system = comparePrerequisites(this.#baselineOf(run)?.prerequisites, await machine.prerequisites())

    // Without the checks of pods, only a new image is checked, because the machine may have no Node to annotate.
    const withoutPods = async (reason: string): Promise<Outcomes> => {
      const isChecked = run.order.isTrial && !(system.state === 'failed' && (await this.#skipsSystemCheck()))
      return { ...mapChecks(() => skipped(reason)), ...(isChecked && { system }) }
    }

    if (image === null) return await withoutPods('no built-in containerd')
    if (!machine.canSurvey()) return await withoutPods('all servers run muster 0.3.0 or older')

    // Delete the test pod as soon as no check needs it, because it counts towards the Node's pod limit.
    const isRequired = (check: Check): boolean =>
      ['passed', 'unknown'].includes(outcomeBefore(this.#baselineOf(run), check).state)

    const needsPod = POD_CHECKS.some((check) => isRequired(check) && !run.passed.has(check))
    this.#mayHavePod = true
    const survey = await machine.survey(needsPod ? { id: run.podId, image } : null)
    if (survey === null) return await withoutPods('the machine has no Node')
    const running = await machine.runningContainers()
    run.pods = survey.pods.map((pod) => withoutStaleStatus(pod, running))
    const [awaited] = awaitedPods(workloads, run.pods)
    const { entryPoint } = survey
    const noIngress = skipped('no ready Ingress controller')
    const [ofPod, ingress, lan] = await Promise.all([
      this.#checkPod(run, survey, running),
      entryPoint === null ? noIngress : machine.probeEntryPoint(entryPoint),
      entryPoint === null || run.passed.has('lan') ? noIngress : machine.probeFromLan(entryPoint.nodePort),
    ])
    const outcomes: Outcomes = {
      ...ofPod,
      ingress,
      lan,
      volumes: await machine.probeVolumes(survey.volumes),
      system,
      workloads:
        awaited === undefined ? PASSED : failed(`${awaited.owner} is not ready again: ${awaited.reason}`),
    }
    const mayRepeat =
      run.order.phase === 'before' &&
      !hasRetried(run, POLICY_RETRY_MS) &&
      elapsedMs(run) < run.order.baselineMs / 2
    return mapChecks((check) => {
      if (isWaived(survey.skipAnnotation, check)) return skipped(`the Node has ${SKIP_ANNOTATION}`)
      const { state, reason } = outcomes[check]
      // A probe without a result is repeated first, because a check that the baseline skips stays off for the step.
      if (state !== 'unknown' || mayRepeat) return outcomes[check]
      // The machine cannot run this check. If the check passed before, the change may have broken what it needs.
      return outcomeBefore(this.#baselineOf(run), check).state === 'passed' ? failed(reason) : skipped(reason)
    })
  }

  async #skipsSystemCheck(): Promise<boolean> {
    if (!this.#machine.hasKubernetes()) return false
    // Ignore an error, which a lost network would cause, so that the failed check is reported instead.
    const survey = await this.#machine.survey(null).catch(() => null)
    return isWaived(survey?.skipAnnotation ?? '', 'system')
  }

  async #checkPod(
    run: Run,
    survey: Survey,
    running: ReadonlyMap<string, string>,
  ): Promise<PodNetwork & Pick<Outcomes, 'pod' | 'inbound'>> {
    const { state, container = '', reason } = survey.testPod
    run.isPodRefused = state === 'refused'
    if (state !== 'starting') run.settledAt ??= performance.now()
    // Remember why the test pod failed, because its replacement will at first only report that it is starting.
    if (state === 'failing') run.podFailure = reason
    if (state !== 'running') {
      const pod =
        state === 'full'
          ? skipped('the Node is full')
          : failed(`a new pod does not start: ${run.podFailure ?? reason}`)
      return { pod, inbound: pod, ...wholePodNetwork(pod) }
    }
    const pid = running.get(container)
    const [network, inbound] = await Promise.all([
      pid === undefined
        ? wholePodNetwork(unknown('the process of the test pod is not visible'))
        : this.#machine.probeFromPod(pid, survey),
      run.passed.has('inbound') ? PASSED : this.#machine.probeInbound(),
    ])
    return { pod: PASSED, inbound, ...network }
  }
}

/** Returns the health checks that may fail after a rollout step if it is unknown whether they passed before it. */
function optionalIfUnknown(run: Run, baseline: Baseline | null): readonly Check[] {
  // The Kubernetes API was already down before this rollout step. Tolerate all failed checks, because the rollout may
  // be the fix and may have to reach every machine first. Only a newly booted OS image must still pass them.
  if (baseline !== null) return run.order.isTrial ? [] : CHECKS
  // The upgrade began under muster 0.3.0 or older, which did not record which apps were ready. An app may have been
  // broken all along, so wait for unready apps for only half of the timeout.
  return elapsedMs(run) >= run.order.deadlineMs / 2 ? [...POLICY_CHECKS, 'workloads'] : []
}

const elapsedMs = ({ startedAt }: Run): number => Math.round(performance.now() - startedAt)
const isOverdue = (run: Run): boolean => elapsedMs(run) >= run.order.deadlineMs
