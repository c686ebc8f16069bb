/**
 * Tracks on every machine whether Kubernetes has applied the plan's manifests. A healthy server queries its own API.
 * Other machines poll a server: often while a manifest is not applied, and rarely after that.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { isKubernetes, type KubernetesKind } from '../../core/base/settings.ts'
import { artefactSchema } from '../../core/file-sources.ts'
import { fileNameSchema } from '../../core/kubernetes/settings.ts'
import { pollEvery } from '../../host/base/shared-timer.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { leadsControlPlane, runsControlPlane, withLocalApi } from '../../host/distribution/control-plane.ts'
import { DatastoreError } from '../../host/distribution/datastore-problems.ts'
import { KubernetesApiError } from '../../host/distribution/kubernetes/api-error.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { firstResponse, itemFrom, itemsFrom, liveServers } from '../../host/net/rpc/collect.ts'
import { PeerCallError } from '../../host/net/rpc/protocol.ts'
import type { ReleaseReport, ReleaseRequest } from './app-report.ts'
import {
  ALL_APPS,
  type AppObject,
  type AppReport,
  type AppState,
  appObjectSchema,
  appStateSchema,
  leftoversSchema,
  REASON_LENGTH_MAX,
  STALLED_HINT,
  type Stray,
  straySchema,
} from './app-report.ts'
import { releaseReport } from './charts/release-report.ts'
import { stackHasObjects } from './k0s-stacks.ts'
import { addonHasObjects } from './k3s-addons.ts'
import { ManifestTracker, type ManifestTrackerOptions, type PlannedManifest } from './manifest-tracker.ts'

export interface Apps {
  /**
   * Lists the apps.
   * @param checked the app to check for missing Kubernetes objects, or ALL_APPS
   */
  list(withObjects: boolean, checked?: string): Promise<AppReport[]>
  /** Returns the cached state of each app, without a request. */
  states(): AppState[]
  /** Makes Kubernetes reapply an unchanged manifest. Returns false unless this machine is a server. */
  applyAgain(app: PlannedManifest): Promise<boolean>
  /**
   * Whether Kubernetes has objects of an app that is not in the plan, as after restoring a backup without manifests.
   * Applying a new manifest under that name would delete any of those objects that it does not list. Returns null if
   * no server can tell.
   */
  hasLeftovers(name: string): Promise<boolean | null>
  release(request: ReleaseRequest): Promise<ReleaseReport>
  readonly peerCalls: readonly PeerCallHandler[]
  problems(): HostProblem[]
  stop(): void
}

/** One frame of the streamed app list. Each Kubernetes object has its own frame, because frame size is limited. */
const listFrameSchema = z.union([
  z.object({ app: appStateSchema, hasObjects: z.boolean() }),
  z.object({ object: appObjectSchema }),
  z.object({ stray: straySchema }),
])
type ListFrame = z.infer<typeof listFrameSchema>

const POLL_INTERVAL_MS = 5_000
const QUERY_INTERVAL_MS = { unapplied: 10_000, applied: 5 * 60_000 } as const
/** The minimum delay between two peer RPCs to a server, which accepts one call per second from each member. */
const PEER_CALL_DELAY_MS = 1_500
/** Concurrent commands on one member share the server's rate limit, so a single call can fail. */
const LEFTOVERS_ATTEMPTS = 3
const OBJECTS_TIMEOUT_MS = 100_000
/** How long a request for the app list waits for fresh data before it returns the cached list. */
const LIST_REFRESH_TIMEOUT_MS = 3_000
const LIST_FRAMES_MAX = 50_000

const LIST_CALL = peerCall({
  about: 'manifests',
  request: z.object({ objects: z.boolean(), checked: z.string().max(253).optional() }),
  item: listFrameSchema,
  itemsMax: LIST_FRAMES_MAX + 1,
  isRoutine: true,
})
const APPLY_AGAIN_CALL = peerCall({
  about: 'apply-again',
  request: z.object({ name: fileNameSchema, sha256: artefactSchema.shape.sha256 }),
  item: z.never(),
  isForServers: true,
})
const LEFTOVERS_CALL = peerCall({
  about: 'leftovers',
  request: z.object({ name: fileNameSchema }),
  item: leftoversSchema,
})

const HAS_OBJECTS = { k3s: addonHasObjects, k0s: stackHasObjects } as const

export const noKubernetesApiError = (
  message = 'the machine does not run the Kubernetes API',
): PeerCallError =>
  new PeerCallError(
    'MUSTER_E_NO_KUBERNETES',
    message,
    'run the command on a server that `muster status` shows as ready',
  )

/** Rethrows a failure to use the Kubernetes API as a PeerCallError, so that the CLI receives its message and a hint. */
export function rethrowForClient(error: unknown): never {
  if (error instanceof DatastoreError) throw noKubernetesApiError(error.problem.message)
  throw error instanceof KubernetesApiError
    ? noKubernetesApiError(`Kubernetes: ${error.message.slice(0, REASON_LENGTH_MAX)}`)
    : error
}

type AppsOptions = FeatureContext & ManifestTrackerOptions

export function startApps(options: AppsOptions): Apps {
  const monitor = new AppMonitor(options)
  return {
    list: (withObjects, checked) => monitor.list(withObjects, checked),
    states: () => monitor.states(),
    peerCalls: monitor.peerCalls(),
    applyAgain: (app) => monitor.applyAgain(app),
    release: (request) => monitor.release(request),
    hasLeftovers: (name) => monitor.hasLeftovers(name),
    problems: () => monitor.problems(),
    // Polling starts here. `pollEvery` returns the function that stops it.
    stop: pollEvery(POLL_INTERVAL_MS, () => void monitor.refresh(false)),
  }
}

/** Caches the state of each app, and refreshes it from the local Kubernetes API or from a server. See `Apps`. */
class AppMonitor {
  readonly #options: AppsOptions
  readonly #tracker: ManifestTracker
  #cachedStates: readonly AppState[] = []
  #lastQueriedAt = Number.NEGATIVE_INFINITY
  #refreshing: Promise<void> | null = null
  #lastError = ''

  constructor(options: AppsOptions) {
    this.#options = options
    this.#tracker = new ManifestTracker(options)
  }

  async list(withObjects: boolean, checked?: string): Promise<AppReport[]> {
    await this.#refreshBriefly()
    // The plan may have changed during the refresh.
    this.#tracker.track(this.#manifests())

    const apps: AppReport[] = []
    for (const app of this.states()) apps.push(await this.#localReport(app, withObjects, checked))

    const areObjectsMissing = withObjects && apps.some(({ objects }) => objects === null)
    const isCheckMissing = checked !== undefined && apps.length > 0 && !runsControlPlane(this.#options)
    if (!areObjectsMissing && !isCheckMissing) return apps

    const remoteReports = (await this.#queryServers(withObjects, checked)) ?? []
    return apps.map((app) => {
      const remoteReport = remoteReports.find(
        ({ name, sha256 }) => name === app.name && sha256 === app.sha256,
      )
      return {
        ...app,
        objects: app.objects ?? remoteReport?.objects ?? null,
        strays: app.strays ?? remoteReport?.strays,
      }
    })
  }

  async applyAgain({ name, sha256 }: PlannedManifest): Promise<boolean> {
    if (!this.#isServer()) return false
    this.#reapplyLocally({ name, sha256 })

    // With k0s, forward the reapply request to all other servers, because only k0s' elected leader applies manifests.
    // With k3s, this server can apply the manifest itself.
    const { ask } = this.#options
    const otherServerIds = this.#options.distribution()?.kind === 'k0s' ? this.#otherServers() : []
    await Promise.all(otherServerIds.map((id) => itemsFrom(ask, id, APPLY_AGAIN_CALL, { name, sha256 })))
    return true
  }

  async release(request: ReleaseRequest): Promise<ReleaseReport> {
    if (!this.#isServer()) throw noKubernetesApiError()
    return await withLocalApi(this.#options, (api) =>
      releaseReport(api, request, this.#tracker.helmErrorOf(request.name)),
    ).catch(rethrowForClient)
  }

  hasLeftovers(name: string): Promise<boolean | null> {
    return this.#readLocalLeftovers(name).catch(() => this.#queryLeftovers(name))
  }

  problems(): HostProblem[] {
    return this.states().flatMap((app) => (app.state === 'refused' ? [refusedAppProblem(app)] : []))
  }

  /** Returns the handlers with which this machine answers the peer RPCs of other members. */
  peerCalls(): PeerCallHandler[] {
    return [
      handleCall(LIST_CALL, ({ objects, checked }) => this.#streamList(objects, checked)),
      handleCall(APPLY_AGAIN_CALL, (app) => {
        this.#reapplyLocally(app)
        return []
      }),
      handleCall(LEFTOVERS_CALL, async ({ name }) => [
        { hasLeftovers: await this.#readLocalLeftovers(name) },
      ]),
    ]
  }

  /**
   * Refreshes the cached states if that is due. Concurrent callers share one refresh, and its errors are only logged.
   * @param isRequested true if someone is waiting for the result
   */
  refresh(isRequested: boolean): Promise<void> {
    this.#refreshing ??= this.#refreshOnce(isRequested)
      .then(() => '', errorText)
      .then((message) => {
        const isNewError = message !== '' && message !== this.#lastError
        if (isNewError) this.#options.log('warn', 'apps.not-read', { message })
        this.#lastError = message
        this.#refreshing = null
      })
    return this.#refreshing
  }

  #refreshBriefly(): Promise<unknown> {
    return Promise.race([this.refresh(true), sleep(LIST_REFRESH_TIMEOUT_MS, null, { ref: false })])
  }

  async #refreshOnce(isRequested: boolean): Promise<void> {
    const isDue = this.#tracker.track(this.#manifests())
    if (!isDue) return
    if (runsControlPlane(this.#options)) return await this.#refreshFromLocalApi()

    const { clock } = this.#options
    const intervalMs = queryIntervalMs(this.states(), isRequested)
    if (this.#manifests().length === 0 || clock.monotonic() - this.#lastQueriedAt < intervalMs) return

    this.#lastQueriedAt = clock.monotonic()
    const reports = await this.#queryServers(false)
    this.#cachedStates = reports?.map(({ objects: _, ...app }) => app) ?? this.#cachedStates
  }

  async #refreshFromLocalApi(): Promise<void> {
    const { status } = this.#options
    try {
      await this.#withApi((kind, api) =>
        this.#tracker.check({
          kind,
          api,
          node: status().self.name,
          isLeader: leadsControlPlane(this.#options),
        }),
      )
    } finally {
      this.#cachedStates = this.#localStates()
    }
  }

  #manifests(): readonly PlannedManifest[] {
    return this.#options.driver.settings()?.settings.k3s?.manifests ?? []
  }

  /** Returns a state for each manifest in the plan. A version without a cached state is pending. */
  states(): AppState[] {
    return this.#manifests().map(({ name, sha256 }) => {
      const cached = this.#cachedStates.find((app) => app.name === name && app.sha256 === sha256)
      return cached ?? { name, sha256, state: 'pending', reason: null }
    })
  }

  #localStates(): AppState[] {
    return this.#tracker.states().map((app) => ({
      ...app,
      reason: app.reason && this.#options.withoutSecrets(app.reason).slice(0, REASON_LENGTH_MAX),
    }))
  }

  async #localReport(app: AppState, withObjects: boolean, checked?: string): Promise<AppReport> {
    const objects = withObjects ? await this.#tracker.objectsOf(app.name) : null
    const isChecked = checked === app.name || checked === ALL_APPS
    if (app.state !== 'applied' || !isChecked) return { ...app, objects }

    const kind = this.#options.distribution()?.kind ?? 'none'
    if (!isKubernetes(kind) || !this.#isServer()) return { ...app, objects }

    const readStrays = (api: ApiRequester): Promise<Stray[]> => this.#tracker.straysOf(app.name, kind, api)
    const strays = await withLocalApi(this.#options, readStrays).catch(() => undefined)
    return { ...app, objects, strays }
  }

  async *#streamList(withObjects: boolean, checked?: string): AsyncGenerator<ListFrame> {
    if (!withObjects && !runsControlPlane(this.#options)) throw noKubernetesApiError()
    if (runsControlPlane(this.#options)) await this.#refreshBriefly()
    this.#tracker.track(this.#manifests())

    for (const app of this.states()) {
      const { objects, strays = [] } = await this.#localReport(app, withObjects, checked)
      yield { app, hasObjects: objects !== null }
      for (const object of objects ?? []) yield { object }
      for (const stray of strays) yield { stray }
    }
  }

  #reapplyLocally(app: PlannedManifest): void {
    this.#tracker.track(this.#manifests())
    this.#tracker.applyAgain(app)
    this.#cachedStates = this.#localStates()
    void this.refresh(true)
  }

  #readLocalLeftovers(name: string): Promise<boolean> {
    return this.#withApi((kind, api) => HAS_OBJECTS[kind](api, this.#options.locationOf(kind, name).owner))
  }

  async #queryLeftovers(name: string): Promise<boolean | null> {
    const { ask, clock } = this.#options
    for (let attempt = 0; attempt < LEFTOVERS_ATTEMPTS; attempt++) {
      // Wait before calling a server. This member has probably just requested the app list, and a second call within
      // one second would exceed the server's rate limit.
      await clock.sleep(PEER_CALL_DELAY_MS)
      const response = await firstResponse(this.#otherServers(), (id) =>
        itemFrom(ask, id, LEFTOVERS_CALL, { name }),
      )
      if (response !== null) return response.hasLeftovers
    }
    return null
  }

  /** Fetches the app reports from another server. Returns null if no server responds. */
  async #queryServers(objects: boolean, checked?: string): Promise<AppReport[] | null> {
    const { ask } = this.#options
    const isSlow = objects || checked !== undefined
    const call = isSlow ? { ...LIST_CALL, timeoutMs: OBJECTS_TIMEOUT_MS } : LIST_CALL

    const frames = await firstResponse(this.#otherServers(), (id) =>
      itemsFrom(ask, id, call, { objects, checked }),
    )
    return frames === null || frames.length > LIST_FRAMES_MAX ? null : reportsFromFrames(frames)
  }

  #otherServers(): string[] {
    const { members, status, self } = this.#options
    return liveServers(members(), { first: status().cluster.leader, except: self })
  }

  /**
   * Whether this machine is a server, and so can query its own Kubernetes API. A server that is not ready also counts,
   * because it may only be overloaded, in which case its API usually still responds.
   */
  #isServer(): boolean {
    const { status } = this.#options
    return status().self.role === 'server'
  }

  async #withApi<T>(use: (kind: KubernetesKind, api: ApiRequester) => Promise<T>): Promise<T> {
    const kind = this.#options.distribution()?.kind ?? 'none'
    if (!isKubernetes(kind) || !runsControlPlane(this.#options)) throw noKubernetesApiError()
    return await withLocalApi(this.#options, (api) => use(kind, api))
  }
}

/** Returns the minimum time between two queries of a server for the states of the apps. */
function queryIntervalMs(states: readonly AppState[], isRequested: boolean): number {
  if (isRequested) return PEER_CALL_DELAY_MS
  const hasUnappliedApp = states.some(({ state }) => state !== 'applied')
  return hasUnappliedApp ? QUERY_INTERVAL_MS.unapplied : QUERY_INTERVAL_MS.applied
}

function reportsFromFrames(frames: readonly ListFrame[]): AppReport[] {
  const apps: (AppState & { objects: AppObject[] | null; strays?: Stray[] })[] = []
  for (const frame of frames) {
    if ('app' in frame) apps.push({ ...frame.app, objects: frame.hasObjects ? [] : null })
    const app = apps.at(-1)
    if ('object' in frame) app?.objects?.push(frame.object)
    if ('stray' in frame && app !== undefined) {
      app.strays ??= []
      app.strays.push(frame.stray)
    }
  }
  return apps
}

const refusedAppProblem = ({ name, reason, isStalled }: AppState): HostProblem => ({
  code: `app.refused.${name}`,
  message: `the manifest ${name} is ${isStalled ? 'still not applied' : 'refused by Kubernetes'}: ${reason}`,
  hint: isStalled
    ? STALLED_HINT
    : `correct the manifest and run \`muster app apply FILE --name ${name}\`, or undo an update with \`muster app rollback ${name}\`; Kubernetes keeps retrying the manifest`,
})
