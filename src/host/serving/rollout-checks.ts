/** Runs the serving checks that the core orders, about once a second, and stores the baseline for the next boot. */

import { randomBytes } from 'node:crypto'
import { errorText } from '../../core/base/error-text.ts'
import type { ServingEvent, ServingOrder } from '../../core/serving/state.ts'
import {
  awaitedPods,
  type Baseline,
  CHECKS,
  type Check,
  compare,
  failed,
  isWaived,
  mapChecks,
  type Outcome,
  type Outcomes,
  outcomeBefore,
  PASSED,
  POD_CHECKS,
  readyWorkloads,
  SKIP_ANNOTATION,
  skipped,
  summarize,
  unknown,
  type WorkloadPod,
  withoutStaleStatus,
} from '../../core/serving/verdict.ts'
import type { WriteLog } from '../base/log/log.ts'
import { type PodNetwork, wholePodNetwork } from './probes.ts'
import type { EntryPoint, Survey } from './survey.ts'
import type { TestPodRequest } from './test-pod.ts'

export interface CheckedMachine {
  /** Null if the machine does not run the containerd of k3s or k0s. */
  sandboxImage(): string | null
  /** Whether k3s or k0s has started and is ready. */
  isReady(): boolean
  /** False for an agent whose servers all run a release without serving checks. */
  canSurvey(): boolean
  /** Returns null if the machine has no Node. Throws if Kubernetes cannot be asked. */
  survey(pod: TestPodRequest): Promise<Survey | null>
  runningContainers(): Promise<ReadonlyMap<string, string>>
  probeFromPod(pid: string, survey: Survey): Promise<PodNetwork>
  probeEntryPoint(entryPoint: EntryPoint): Promise<Outcome>
  probeFromLan(port: number): Promise<Outcome>
  uncordon(): Promise<void>
  saveBaseline(baseline: Baseline): Promise<void>
  withoutSecrets(text: string): string
  report(event: ServingEvent): void
  readonly log: WriteLog
}

/** The progress of one order. */
interface Run {
  readonly order: ServingOrder
  /** Each run has its own test pod, so a pod from before the change proves nothing. */
  readonly podId: string
  readonly startedAt: number
  /** When the test pod first ran or failed. */
  settledAt: number | null
  /** A check that has passed stays passed, so checks that are unreliable need not all pass at once. */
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
/** A check that fails before the change is repeated for this long, because a new pod's network may lag. */
const BASELINE_RETRY_MS = 15_000
const NO_CONTAINERD = mapChecks(() => skipped('no built-in containerd'))

export class RolloutChecks {
  readonly #machine: CheckedMachine
  #stored: Baseline | null
  #run: Run | null = null
  /** True after a restart too, because a fallback or a power cut leaves the test pod behind. */
  #mayHavePod: boolean

  constructor(machine: CheckedMachine, stored: Baseline | null) {
    this.#machine = machine
    this.#stored = stored
    this.#mayHavePod = stored?.image != null
  }

  apply(order: ServingOrder | null): void {
    this.#run = order && {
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
    }
  }

  get awaitsBaseline(): boolean {
    return this.#run?.order.phase === 'before' && !this.#run.isDone
  }

  get isVerifying(): boolean {
    return this.#run?.order.phase === 'after' && !this.#run.isDone
  }

  /** Whether pods could not start or be reached before the current change, or Kubernetes did not answer. */
  get wasBroken(): boolean {
    const outcomes = this.#run && this.#baselineOf(this.#run)?.outcomes
    const states = ['pod', 'service', 'ingress'].map((check) => outcomes?.[check]?.state)
    return states.includes('failed') || states.includes('unknown')
  }

  #baselineOf({ order }: Run): Baseline | null {
    return this.#stored?.change === order.change ? this.#stored : null
  }

  /** @returns the time until the next round, in milliseconds */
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
      const outcomes = image === null ? NO_CONTAINERD : await this.#round(run, image, [])
      const states = CHECKS.map((check) => outcomes[check].state)
      const isSettled = performance.now() >= (run.settledAt ?? Infinity) + BASELINE_RETRY_MS
      const mayImprove = states.includes('unknown') || (states.includes('failed') && !isSettled)
      if (mayImprove && elapsedMs(run) < baselineMs) return
      const baseline = { change, image, outcomes, workloads: readyWorkloads(run.pods, deadlineMs) }
      if (!(await this.#save(run, baseline))) return
      this.#stored = baseline
      log('info', 'serving.baseline', { ...summarize(outcomes), tookMs: elapsedMs(run) })
    }
    run.isDone = true
    report({ kind: 'serving.baseline', change })
  }

  /** @returns whether the change may begin */
  async #save(run: Run, baseline: Baseline): Promise<boolean> {
    const { saveBaseline, report, log } = this.#machine
    try {
      await saveBaseline(baseline)
      return true
    } catch (error) {
      if (!run.hasSaveFailed) log('warn', 'serving.baseline-not-saved', { message: errorText(error) })
      run.hasSaveFailed = true
      // A full disk must not block a rollback, or the command that frees it.
      if (!run.order.isTrial || baseline.image === null) return true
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
    const { sandboxImage, isReady, uncordon, report, log } = this.#machine
    const baseline = this.#baselineOf(run)
    // Only a distribution that has started has configured its containerd.
    if (baseline === null && !isReady()) return
    const image = baseline?.image === null ? null : (sandboxImage() ?? baseline?.image ?? null)
    const isKnown = baseline !== null && outcomeBefore(baseline, 'workloads').state !== 'unknown'
    const workloads = isKnown ? baseline.workloads : null
    const current = image === null ? NO_CONTAINERD : await this.#round(run, image, workloads)
    const outcomes = compare(baseline, current, optionalIfUnknown(run, baseline))
    const summary = summarize(outcomes)
    run.isDone = summary.failure === null
    if (run.isDone) log('info', 'serving.passed', { skipped: summary.skipped, tookMs: elapsedMs(run) })
    report({ kind: 'serving.result', order: run.order, result: { ...summary, isOverdue: isOverdue(run) } })
    // An evicted pod with a local volume can only return to this machine, once everything else works.
    const onlyWorkloadsFail = CHECKS.find((check) => outcomes[check].state === 'failed') === 'workloads'
    const isPodWaiting = awaitedPods(workloads, run.pods).some((pod) => !pod.isScheduled)
    // The evicted pod may also be the admission webhook without which the test pod is refused.
    if ((onlyWorkloadsFail || run.isPodRefused) && isPodWaiting && run === this.#run) await uncordon()
  }

  async #round(run: Run, image: string, workloads: Baseline['workloads'] | null): Promise<Outcomes> {
    let outcomes: Outcomes
    try {
      outcomes = await this.#measure(run, image, workloads)
      run.lastMeasured = outcomes
    } catch (error) {
      // One lost request at the deadline must not replace the cause with which the rollout halts.
      outcomes = mapChecks((check) => {
        const last = run.lastMeasured?.[check]
        const known = last?.state === 'failed' ? `${last.reason}; now ` : ''
        return unknown(`${known}Kubernetes does not answer: ${errorText(error)}`)
      })
    }
    for (const check of CHECKS) if (outcomes[check].state === 'passed') run.passed.add(check)
    // Containers that were running before a restart of k3s may still stop.
    if (run.order.phase === 'after') run.passed.delete('workloads')
    return mapChecks((check) =>
      run.passed.has(check)
        ? PASSED
        : { ...outcomes[check], reason: this.#machine.withoutSecrets(outcomes[check].reason) },
    )
  }

  async #measure(run: Run, image: string, workloads: Baseline['workloads'] | null): Promise<Outcomes> {
    const machine = this.#machine
    if (!machine.canSurvey()) return mapChecks(() => skipped('all servers run muster 0.3.0 or older'))
    // The test pod is deleted early, because it may occupy the Node's last place.
    const isRequired = (check: Check): boolean =>
      ['passed', 'unknown'].includes(outcomeBefore(this.#baselineOf(run), check).state)
    const needsPod = POD_CHECKS.some((check) => isRequired(check) && !run.passed.has(check))
    this.#mayHavePod = true
    const survey = await machine.survey(needsPod ? { id: run.podId, image } : null)
    if (survey === null) return mapChecks(() => skipped('the machine has no Node'))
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
      workloads:
        awaited === undefined ? PASSED : failed(`${awaited.owner} is not ready again: ${awaited.reason}`),
    }
    return mapChecks((check) =>
      isWaived(survey.skipAnnotation, check) ? skipped(`the Node has ${SKIP_ANNOTATION}`) : outcomes[check],
    )
  }

  async #checkPod(
    run: Run,
    survey: Survey,
    running: ReadonlyMap<string, string>,
  ): Promise<PodNetwork & { pod: Outcome }> {
    const { state, container = '', reason } = survey.testPod
    run.isPodRefused = state === 'refused'
    if (state !== 'starting') run.settledAt ??= performance.now()
    // A pod that has ended is replaced, and its error says more than its successor's state.
    if (state === 'failing') run.podFailure = reason
    if (state !== 'running') {
      const pod =
        state === 'full'
          ? skipped('the Node is full')
          : failed(`a new pod does not start: ${run.podFailure ?? reason}`)
      return { pod, ...wholePodNetwork(pod) }
    }
    const pid = running.get(container)
    if (pid !== undefined) return { pod: PASSED, ...(await this.#machine.probeFromPod(pid, survey)) }
    const hidden = 'the process of the test pod is not visible'
    const wasVisible = ['passed', 'failed'].includes(outcomeBefore(this.#baselineOf(run), 'service').state)
    return {
      pod: PASSED,
      ...wholePodNetwork(wasVisible ? failed(hidden) : skipped(hidden)),
    }
  }
}

/** The checks that do not have to pass if their result before the change is unknown. */
function optionalIfUnknown(run: Run, baseline: Baseline | null): readonly Check[] {
  // Kubernetes did not answer before. A repair may have to reach all machines before any check can pass.
  if (baseline !== null) return run.order.isTrial ? [] : CHECKS
  // Releases up to 0.3.0 record no baseline. An app that was already broken delays their upgrade, but does not fail it.
  return elapsedMs(run) >= run.order.deadlineMs / 2 ? ['workloads'] : []
}

const elapsedMs = ({ startedAt }: Run): number => Math.round(performance.now() - startedAt)
const isOverdue = (run: Run): boolean => elapsedMs(run) >= run.order.deadlineMs
