/**
 * Evicts the pods of a cordoned Node in repeated passes, as core/rollouts/drain-pass.ts decides.
 *
 * Like `kubectl drain`, it evicts and awaits only the pods of its first list. A pod that sets `nodeName` or tolerates
 * the cordon is replaced on the same Node, so a drain that also evicted the replacements would never end.
 */
import { DRAIN_ANSWER_TTL_MS } from '../../../../core/base/timing.ts'
import { type DrainPass, planDrainPass } from '../../../../core/rollouts/drain-pass.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { type DrainGuard, PodsRemainError } from '../../node-drainer.ts'
import type { KubernetesApi } from '../api.ts'
import { isDrainable } from '../pods.ts'
import type { Pod } from '../schemas.ts'

export interface EvictionOptions {
  /** How long a pod may take to leave, once muster no longer holds it back. With 0, the Node is only cordoned. */
  readonly timeoutMs: number
  readonly guard?: DrainGuard | undefined
  readonly log: WriteLog
}

const DISPLAYED_PODS_MAX = 4
const NO_HOLDS = { state: 'known', value: [] } as const

function formatPodNames(pods: readonly Pod[]): string {
  const names = pods
    .slice(0, DISPLAYED_PODS_MAX)
    .map(({ metadata: { namespace, name } }) => `${namespace}/${name}`)
  const remainder = pods.length > DISPLAYED_PODS_MAX ? ` and ${pods.length - DISPLAYED_PODS_MAX} more` : ''
  return `${names.join(', ')}${remainder}`
}

function formatJobWarning({ metadata, controller, isTerminating }: Pod): string[] {
  if (controller?.kind !== 'Job' || isTerminating) return []
  return [
    `interrupts the Job ${metadata.namespace}/${controller.name}, which fails if it has no retries left`,
  ]
}

export class Evictions {
  /** Whether the last pass left a pod running, because it was held back or its eviction was refused. */
  isBlocked = false
  /** Describes what the drain is still waiting for after the last pass. */
  waiting = ''
  readonly #options: EvictionOptions
  /** When each pod was first due to leave, and why its last eviction was refused. */
  readonly #evictionAttempts = new Map<string, { readonly since: number; readonly refusal: string | null }>()
  readonly #warnings = new Set<string>()
  #cordonedAt: number | null = null
  #waitingSince: number | null = null
  #isPrepared = false
  #hasGivenUpOnVolumes = false
  /** The UIDs of the pods to evict, or null until they are listed. */
  #listedPods: ReadonlySet<string> | null = null

  constructor(options: EvictionOptions) {
    this.#options = options
  }

  /** Makes the next pass list the pods again. Call it after a new cordon, because pods may have arrived before it. */
  forgetPods(): void {
    this.#listedPods = null
  }

  /** Returns the number of listed pods that are still on the Node, or 1 while volumes move. @throws PodsRemainError */
  async runPass(api: KubernetesApi, machine: string, signal: AbortSignal): Promise<number> {
    const { guard, timeoutMs } = this.#options
    if (!this.#isPrepared && (await this.#waitsForVolumes())) return 1
    this.#isPrepared = true

    const pods = await this.#remainingPods(api, machine)
    if (pods.length === 0 && (await this.#waitsForVolumes())) return 1
    const passStartedAt = performance.now()
    this.#cordonedAt ??= passStartedAt
    this.#throwIfOverdue(pods, passStartedAt)

    const isServing = (pod: Pod): boolean => pod.isReady && !pod.isTerminating
    const holds = guard && pods.some(isServing) ? await guard.evictionHolds(signal) : NO_HOLDS
    signal.throwIfAborted()
    const decision = planDrainPass(holds, { machine, waitedMs: passStartedAt - this.#cordonedAt, timeoutMs })
    this.#report(decision)

    this.isBlocked = false
    for (const pod of pods) {
      const { uid } = pod.metadata
      // The list of pods to hold back goes stale, so a slow pass leaves the remaining evictions to the next pass.
      const isExpired = holds.state === 'known' && performance.now() - passStartedAt > DRAIN_ANSWER_TTL_MS
      if (!pod.isTerminating && (isExpired || !decision.mayEvict(uid))) {
        this.isBlocked = true
        continue
      }
      const refusal = pod.isTerminating ? null : await api.evict(pod.metadata)
      this.#evictionAttempts.set(uid, {
        since: this.#evictionAttempts.get(uid)?.since ?? passStartedAt,
        refusal,
      })
      if (refusal !== null) this.isBlocked = true

      const warnings = refusal === null ? formatJobWarning(pod) : []
      if (warnings.length > 0) this.#report({ ...decision, warnings })
    }

    const refusal = this.#firstRefusal(pods)
    const reason = refusal === undefined ? '' : `: ${refusal}`
    this.waiting = decision.waitReason ?? `waits for ${formatPodNames(pods)} to leave${reason}`
    return pods.length
  }

  /**
   * Waits until volumes are ready to follow their pods, and after the evictions until they have. After the timeout, the
   * drain goes on, and their pods wait for the machine.
   */
  async #waitsForVolumes(): Promise<boolean> {
    const { guard, timeoutMs } = this.#options
    if (this.#hasGivenUpOnVolumes) return false

    this.#waitingSince ??= performance.now()
    const waitReason = (await guard?.prepare()) ?? null

    if (waitReason === null) {
      this.#waitingSince = null
      return false
    }

    this.waiting = waitReason
    this.#hasGivenUpOnVolumes = performance.now() - this.#waitingSince >= timeoutMs
    if (this.#hasGivenUpOnVolumes)
      this.#report({ waitReason: null, warnings: [`has timed out while it ${waitReason}`] })
    else this.#report({ waitReason, warnings: [] })
    return !this.#hasGivenUpOnVolumes
  }

  async #remainingPods(api: KubernetesApi, machine: string): Promise<Pod[]> {
    const pods = (await api.pods(machine)).filter(isDrainable)
    this.#listedPods ??= new Set(pods.map(({ metadata }) => metadata.uid))
    return pods.filter(({ metadata }) => this.#listedPods?.has(metadata.uid))
  }

  #firstRefusal(pods: readonly Pod[]): string | undefined {
    return pods.flatMap(({ metadata }) => this.#evictionAttempts.get(metadata.uid)?.refusal ?? [])[0]
  }

  #report({ waitReason, warnings }: Pick<DrainPass, 'waitReason' | 'warnings'>): void {
    for (const message of warnings) {
      if (!this.#warnings.has(message)) this.#options.log('warn', 'drain.app-at-risk', { message })
      this.#warnings.add(message)
    }

    const notes = waitReason === null ? [...this.#warnings] : [waitReason, ...this.#warnings]
    this.#options.guard?.setStatusNote(notes.length === 0 ? null : `the drain ${notes.join(', and ')}`)
  }

  #throwIfOverdue(pods: readonly Pod[], now: number): void {
    const { timeoutMs } = this.#options
    const overduePods = pods.filter(
      ({ metadata }) => now - (this.#evictionAttempts.get(metadata.uid)?.since ?? now) >= timeoutMs,
    )
    if (overduePods.length === 0) return

    const reason = this.#firstRefusal(overduePods) ?? 'they need more time to terminate'
    this.#options.guard?.setStatusNote(null)
    throw new PodsRemainError(
      `${formatPodNames(overduePods)} could not be evicted within ${Math.round(timeoutMs / 1_000)} s: ${reason}`,
      'run replicas on other machines, correct the pods’ PodDisruptionBudget, or increase os.drain_timeout',
    )
  }
}
