/**
 * Runs the controller of the Rollout custom resource, through which kubectl and GitOps tools upgrade the OS. It is
 * active only on the leader. reconcile.ts makes the decisions.
 */

import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { type FailedImage, failedImageError } from '../../core/os/repeated-upgrade.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { OsRelease } from '../../core/plan/os.ts'
import { takesSnapshot } from '../../core/plan/os.ts'
import type { HistoryEntry } from '../../core/status/status.ts'
import type { ImageAnswer, ImageRequest } from '../../host/api/view.ts'
import type { Clock } from '../../host/base/clock.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import {
  type LocalControlPlane,
  leadsControlPlane,
  parseKubeconfig,
} from '../../host/distribution/control-plane.ts'
import {
  connectKubernetes,
  type KubernetesApi,
  KubernetesApiError,
} from '../../host/distribution/kubernetes/api.ts'
import { readObject } from '../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../host/distribution/kubernetes/schemas.ts'
import type { CommandIssuer } from '../../host/state/core-driver.ts'
import {
  formatCommandIssuer,
  type RolloutClusterState,
  reconcileRollout,
  type StepOutcomes,
} from './reconcile.ts'
import { type RolloutResource, type RolloutStatus, rolloutResourceSchema } from './resource.ts'
import {
  CRD_REVISION_ANNOTATION,
  CRDS_PATH,
  ROLLOUT_API_VERSION,
  ROLLOUT_CRD,
  ROLLOUTS_PATH,
} from './resource-definition.ts'

export interface RolloutControllerOptions extends LocalControlPlane, Pick<FeatureContext, 'clock' | 'log'> {
  history(): readonly HistoryEntry[]
  failedImages(): Promise<readonly FailedImage[]>
  submitCommand(command: Command, issuer: CommandIssuer): Promise<CommandAnswer>
  image(request: ImageRequest, signal: AbortSignal): Promise<ImageAnswer>
  imageWarnings(target: OsRelease): Promise<readonly string[]>
}

/** The reconcile interval. `kubectl get -w` lags by up to this time. */
const POLL_INTERVAL_MS = 2_000
/** The maximum number of reconcile steps for one Rollout in one pass. A new Rollout needs four. */
const STEPS_MAX = 6
/** The maximum number of Rollout objects to track. Finished ones accumulate, and every pass checks each of them. */
const RESOURCES_MAX = 1_000

export function startRolloutController(options: RolloutControllerOptions): { stop(): Promise<void> } {
  let lastError = ''
  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile(stopping) {
      // It is safe if two servers briefly both act as leader, because their commands are idempotent (see reconcile.ts).
      if (leadsControlPlane(options)) {
        await new LeaderTerm(options, stopping).serve()
        lastError = ''
      }
      return POLL_INTERVAL_MS
    },
    onError(error) {
      const message = errorText(error)
      if (message !== lastError) options.log('warn', 'rollouts.unserved', { message })
      lastError = message
      return POLL_INTERVAL_MS
    },
  })
  return { stop: () => loop.stop() }
}

interface ReconcileProgress extends StepOutcomes {
  readonly uid: string
  readonly generation: number
  readonly isPreparingImage: boolean
  warnings?: string[]
}

/** Watches and reconciles the Rollout objects for as long as this server stays the leader. */
class LeaderTerm {
  readonly #options: RolloutControllerOptions
  readonly #stop = new AbortController()
  readonly #signal: AbortSignal
  readonly #resources = new Map<string, RolloutResource>()
  readonly #progress = new Map<string, ReconcileProgress>()
  readonly #lastErrors = new Map<string, string>()

  constructor(options: RolloutControllerOptions, stopping: AbortSignal) {
    this.#options = options
    this.#signal = AbortSignal.any([stopping, this.#stop.signal])
  }

  async serve(): Promise<void> {
    const { server, credentials } = parseKubeconfig(await this.#options.kubeconfig())
    const api = connectKubernetes(server, credentials)
    try {
      await ensureDefinition(api, this.#options.clock)
      const watching = this.#watch(api)
      await Promise.race([this.#reconcileWhileLeading(api), watching])
    } finally {
      this.#stop.abort()
      api.close()
    }
  }

  async #watch(api: KubernetesApi): Promise<void> {
    for (; !this.#signal.aborted; await this.#options.clock.sleep(POLL_INTERVAL_MS, this.#signal)) {
      const { items, metadata } = listSchema.parse(JSON.parse(await api.request('GET', ROLLOUTS_PATH)))
      this.#resources.clear()
      for (const item of items) this.#updateCache('ADDED', item)
      for await (const { type, object } of api.watch(ROLLOUTS_PATH, metadata.resourceVersion, this.#signal)) {
        this.#updateCache(type, object)
      }
    }
  }

  #updateCache(type: string, object: unknown): void {
    const parsed = rolloutResourceSchema.safeParse(object)
    if (!parsed.success) return

    const { name } = parsed.data.metadata
    if (type === 'DELETED') {
      this.#resources.delete(name)
    } else if (this.#resources.has(name) || this.#resources.size < RESOURCES_MAX) {
      this.#resources.set(name, parsed.data)
    }
  }

  async #reconcileWhileLeading(api: KubernetesApi): Promise<void> {
    while (!this.#signal.aborted && leadsControlPlane(this.#options)) {
      // Share one snapshot of the cluster state among all Rollout objects. Most of them are finished and change
      // nothing, so reading the state again for each object would be wasteful.
      const clusterState = this.#clusterState()
      for (const name of [...this.#resources.keys()].sort()) {
        await this.#reconcileResource(api, name, clusterState)
      }
      await this.#options.clock.sleep(POLL_INTERVAL_MS, this.#signal).catch(() => undefined)
    }
  }

  #clusterState(): RolloutClusterState | null {
    const index = this.#options.distribution()?.index
    if (index === undefined) return null
    const {
      rollout: displayedRollout,
      beside: siblingRollout,
      problems,
      distribution,
    } = this.#options.status()
    // This problem code means that an internal error left the rollout out of muster's status. Treat the state as
    // unknown, because a running rollout would otherwise be reported as finished.
    if (problems.some(({ code }) => code === 'bug.status.rollout')) return null

    // Find the OS rollout. The status moves it from `rollout` to `beside` during `muster run --all` and deferred rollouts.
    const rollout =
      displayedRollout?.command === undefined && displayedRollout?.isDeferred !== true
        ? displayedRollout
        : siblingRollout
    return {
      index,
      takesSnapshot: takesSnapshot(distribution),
      rollout,
      history: this.#options.history(),
      at: new Date(this.#options.clock.now()).toISOString(),
    }
  }

  async #reconcileResource(
    api: KubernetesApi,
    name: string,
    initialState: RolloutClusterState | null,
  ): Promise<void> {
    for (let steps = 0; steps < STEPS_MAX && !this.#signal.aborted; steps++) {
      const resource = this.#resources.get(name)
      const clusterState = steps === 0 ? initialState : this.#clusterState()
      if (resource === undefined || clusterState === null) return

      const progress = this.#progressOf(resource)
      const { status: reconciled, next: nextStep } = reconcileRollout(resource, clusterState, progress)
      // The status gets the image's warnings before the upgrade starts.
      if (nextStep?.kind === 'order' && nextStep.command.verb === 'upgrade') {
        progress.warnings ??= [...(await this.#options.imageWarnings(nextStep.command.target))]
      }

      const status =
        progress.warnings === undefined ? reconciled : { ...reconciled, warnings: progress.warnings }
      const isUnchanged = isDeepStrictEqual(status, resource.status)
      if (!isUnchanged && !(await this.#writeStatus(api, resource, status))) return

      if (nextStep?.kind === 'order') {
        const { command, once, why: reason } = nextStep
        const issuer = { who: formatCommandIssuer(resource), why: reason, operator: null, once }
        const refusal =
          command.verb === 'upgrade' && !nextStep.isRetry
            ? failedImageError(await this.#options.failedImages(), command.target, 'raise `resume`')
            : null
        const answer = refusal ?? (await this.#options.submitCommand(command, issuer))
        this.#options.log('info', 'rollouts.ordered', { name, verb: command.verb, ok: answer.ok })
        this.#progress.set(name, { ...progress, answer })
        if (!answer.ok && answer.later) return
      } else if (nextStep?.kind === 'image') {
        if (!progress.isPreparingImage) this.#prepareImage(name, progress, nextStep.desiredImage)
        return
      } else if (isUnchanged) {
        return
      }
    }
  }

  #progressOf({ metadata: { name, uid, generation } }: RolloutResource): ReconcileProgress {
    const existing = this.#progress.get(name)
    if (existing?.uid === uid && existing.generation === generation) return existing
    const progress: ReconcileProgress = {
      uid,
      generation,
      image: null,
      answer: null,
      isPreparingImage: false,
    }
    this.#progress.set(name, progress)
    return progress
  }

  #prepareImage(name: string, progress: ReconcileProgress, request: ImageRequest): void {
    this.#progress.set(name, { ...progress, isPreparingImage: true })

    const prepareImage = async (): Promise<ImageAnswer> => {
      try {
        return await this.#options.image(request, this.#signal)
      } catch (error) {
        return { ok: false, message: errorText(error), hint: 'see the log' }
      }
    }

    void prepareImage().then((image) => {
      const current = this.#progress.get(name)
      if (current?.uid === progress.uid && current.generation === progress.generation) {
        this.#progress.set(name, { ...current, image, isPreparingImage: false })
      }
    })
  }

  #warnOnce(name: string, error: unknown): void {
    const message = errorText(error)
    if (this.#lastErrors.get(name) === message) return
    this.#lastErrors.set(name, message)
    this.#options.log('warn', 'rollouts.unwritten', { name, message })
  }

  /**
   * Writes a Rollout's status, and returns false if Kubernetes rejects it. After a conflict, the controller receives
   * the newer object through its watch.
   */
  async #writeStatus(api: KubernetesApi, resource: RolloutResource, status: RolloutStatus): Promise<boolean> {
    const { name, resourceVersion } = resource.metadata
    const body = {
      apiVersion: ROLLOUT_API_VERSION,
      kind: 'Rollout',
      metadata: { name, resourceVersion },
      spec: resource.spec,
      status,
    }
    try {
      const path = `${ROLLOUTS_PATH}/${encodeURIComponent(name)}/status`
      this.#updateCache('MODIFIED', JSON.parse(await api.request('PUT', path, body)))
      return true
    } catch (error) {
      const code = error instanceof KubernetesApiError ? (error.status ?? 500) : 500
      if (code >= 500) throw error
      // Do not throw, because one rejected status update must not block the other Rollout objects.
      if (code !== 409 && code !== 404) this.#warnOnce(name, error)
      return false
    }
  }
}

const listSchema = z.object({
  metadata: z.object({ resourceVersion: z.string() }),
  items: z.array(z.unknown()),
})

/** The API server needs a moment before it serves a new CustomResourceDefinition. */
const CRD_ESTABLISHED_DELAY_MS = 1_000

async function ensureDefinition(api: KubernetesApi, clock: Clock): Promise<void> {
  const { name, annotations } = ROLLOUT_CRD.metadata
  const path = `${CRDS_PATH}/${name}`
  const stored = await readObject(api, path, z.object({ metadata: metadataSchema }))
  if (stored === null) {
    await api.request('POST', CRDS_PATH, ROLLOUT_CRD)
    await clock.sleep(CRD_ESTABLISHED_DELAY_MS)
    return
  }

  const { metadata } = stored
  if (
    Number(metadata.annotations[CRD_REVISION_ANNOTATION] ?? 0) >= Number(annotations[CRD_REVISION_ANNOTATION])
  ) {
    return
  }
  const { resourceVersion } = metadata
  await api.request('PUT', path, { ...ROLLOUT_CRD, metadata: { ...ROLLOUT_CRD.metadata, resourceVersion } })
}
