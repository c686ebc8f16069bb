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
import { leadsControlPlane, runsControlPlane, withOwnApi } from '../../host/distribution/control-plane.ts'
import { KubernetesApiError } from '../../host/distribution/kubernetes/api-error.ts'
import type { Requests } from '../../host/distribution/kubernetes/objects.ts'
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
  REASON_MAX,
  STALLED_HINT,
  type Stray,
  straySchema,
} from './app-report.ts'
import { releaseReport } from './charts/release-report.ts'
import { stackHasObjects } from './k0s-stacks.ts'
import { addonHasObjects } from './k3s-addons.ts'
import { type PlannedManifest, ReadBack, type ReadBackOptions } from './read-back.ts'

export interface Apps {
  /**
   * Lists the apps.
   * @param checked the app to check for missing Kubernetes objects, or ALL_APPS
   */
  list(withObjects: boolean, checked?: string): Promise<AppReport[]>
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
const QUERY_INTERVAL_MS = { open: 10_000, applied: 5 * 60_000 } as const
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

export const noApiHere = (message = 'the machine does not run the Kubernetes API'): PeerCallError =>
  new PeerCallError(
    'MUSTER_E_NO_KUBERNETES',
    message,
    'run the command on a server that `muster status` shows as ready',
  )

/** Rethrows a Kubernetes API error as a PeerCallError, so that the CLI receives its message and a hint. */
export function rethrowForClient(error: unknown): never {
  throw error instanceof KubernetesApiError
    ? noApiHere(`Kubernetes: ${error.message.slice(0, REASON_MAX)}`)
    : error
}

export function startApps(options: FeatureContext & ReadBackOptions): Apps {
  const { self, driver, members, status, ask, clock } = options
  const manifests = (): readonly PlannedManifest[] => driver.settings()?.settings.k3s?.manifests ?? []
  const readBack = new ReadBack(options)
  let cachedStates: readonly AppState[] = []
  let lastQueriedAt = Number.NEGATIVE_INFINITY
  let refreshing: Promise<void> | null = null
  let lastError = ''

  const currentStates = (): AppState[] =>
    manifests().map(
      ({ name, sha256 }) =>
        cachedStates.find((cached) => cached.name === name && cached.sha256 === sha256) ?? {
          name,
          sha256,
          state: 'pending',
          reason: null,
        },
    )

  const withApi = async <T>(use: (kind: KubernetesKind, api: Requests) => Promise<T>): Promise<T> => {
    const kind = options.distribution()?.kind ?? 'none'
    if (!isKubernetes(kind) || !runsControlPlane(options)) throw noApiHere()
    return await withOwnApi(options, (api) => use(kind, api))
  }

  const localStates = (): AppState[] =>
    readBack.states().map((app) => ({
      ...app,
      reason: app.reason && options.withoutSecrets(app.reason).slice(0, REASON_MAX),
    }))

  const refreshFromLocalApi = async (): Promise<void> => {
    try {
      await withApi((kind, api) =>
        readBack.check({ kind, api, node: status().self.name, isLeader: leadsControlPlane(options) }),
      )
    } finally {
      cachedStates = localStates()
    }
  }

  const otherServers = (): string[] =>
    liveServers(members(), { first: status().cluster.leader, except: self })

  const readLocalLeftovers = (name: string): Promise<boolean> =>
    withApi((kind, api) => HAS_OBJECTS[kind](api, options.placeOf(kind, name).owner))

  const queryLeftovers = async (name: string): Promise<boolean | null> => {
    for (let attempt = 0; attempt < LEFTOVERS_ATTEMPTS; attempt++) {
      // Wait before calling a server. This member has probably just requested the app list, and a second call within
      // one second would exceed the server's rate limit.
      await clock.sleep(PEER_CALL_DELAY_MS)
      const response = await firstResponse(otherServers(), (id) =>
        itemFrom(ask, id, LEFTOVERS_CALL, { name }),
      )
      if (response !== null) return response.hasLeftovers
    }
    return null
  }

  /** Fetches the app reports from another server. Returns null if no server responds. */
  const queryServers = async (objects: boolean, checked?: string): Promise<AppReport[] | null> => {
    const call =
      objects || checked !== undefined ? { ...LIST_CALL, timeoutMs: OBJECTS_TIMEOUT_MS } : LIST_CALL
    const frames = await firstResponse(otherServers(), (id) => itemsFrom(ask, id, call, { objects, checked }))
    return frames === null || frames.length > LIST_FRAMES_MAX ? null : reportsFromFrames(frames)
  }

  const refreshOnce = async (isRequested: boolean): Promise<void> => {
    const isDue = readBack.follow(manifests())
    if (!isDue) return
    if (runsControlPlane(options)) return await refreshFromLocalApi()

    const hasUnappliedApp = currentStates().some(({ state }) => state !== 'applied')
    const intervalMs = isRequested
      ? PEER_CALL_DELAY_MS
      : hasUnappliedApp
        ? QUERY_INTERVAL_MS.open
        : QUERY_INTERVAL_MS.applied
    if (manifests().length === 0 || clock.monotonic() - lastQueriedAt < intervalMs) return

    lastQueriedAt = clock.monotonic()
    cachedStates = (await queryServers(false))?.map(({ objects: _, ...app }) => app) ?? cachedStates
  }

  const refresh = (isRequested: boolean): Promise<void> => {
    refreshing ??= refreshOnce(isRequested)
      .then(() => '', errorText)
      .then((message) => {
        if (message !== '' && message !== lastError) options.log('warn', 'apps.not-read', { message })
        lastError = message
        refreshing = null
      })
    return refreshing
  }

  const refreshBriefly = (): Promise<unknown> =>
    Promise.race([refresh(true), sleep(LIST_REFRESH_TIMEOUT_MS, null, { ref: false })])

  /**
   * Whether this machine is a server, and so can query its own Kubernetes API. A server that is not ready also counts,
   * because it may only be overloaded, in which case its API usually still responds.
   */
  const isServer = (): boolean => status().self.role === 'server'

  const localReport = async (app: AppState, withObjects: boolean, checked?: string): Promise<AppReport> => {
    const objects = withObjects ? await readBack.objectsOf(app.name) : null
    if (app.state !== 'applied' || (checked !== app.name && checked !== ALL_APPS)) return { ...app, objects }

    const kind = options.distribution()?.kind ?? 'none'
    if (!isKubernetes(kind) || !isServer()) return { ...app, objects }

    const readStrays = (api: Requests): Promise<Stray[]> => readBack.straysOf(app.name, kind, api)
    const strays = await withOwnApi(options, readStrays).catch(() => undefined)
    return { ...app, objects, strays }
  }

  const reapplyLocally = (app: PlannedManifest): void => {
    readBack.follow(manifests())
    readBack.applyAgain(app)
    cachedStates = localStates()
    void refresh(true)
  }

  return {
    async list(withObjects, checked) {
      await refreshBriefly()
      // The plan may have changed during the refresh.
      readBack.follow(manifests())

      const apps: AppReport[] = []
      for (const app of currentStates()) apps.push(await localReport(app, withObjects, checked))

      const areObjectsMissing = withObjects && apps.some(({ objects }) => objects === null)
      const isCheckMissing = checked !== undefined && apps.length > 0 && !runsControlPlane(options)
      if (!areObjectsMissing && !isCheckMissing) return apps

      const remoteReports = (await queryServers(withObjects, checked)) ?? []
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
    },
    peerCalls: [
      handleCall(LIST_CALL, async function* ({ objects: withObjects, checked }): AsyncGenerator<ListFrame> {
        if (!withObjects && !runsControlPlane(options)) throw noApiHere()
        if (runsControlPlane(options)) await refreshBriefly()
        readBack.follow(manifests())

        for (const app of currentStates()) {
          const { objects, strays = [] } = await localReport(app, withObjects, checked)
          yield { app, hasObjects: objects !== null }
          for (const object of objects ?? []) yield { object }
          for (const stray of strays) yield { stray }
        }
      }),
      handleCall(APPLY_AGAIN_CALL, (app) => {
        reapplyLocally(app)
        return []
      }),
      handleCall(LEFTOVERS_CALL, async ({ name }) => [{ hasLeftovers: await readLocalLeftovers(name) }]),
    ],
    async applyAgain({ name, sha256 }) {
      if (!isServer()) return false
      reapplyLocally({ name, sha256 })

      // With k0s, forward the reapply request to all other servers, because only k0s' elected leader applies manifests.
      // With k3s, this server can apply the manifest itself.
      const otherServerIds = options.distribution()?.kind === 'k0s' ? otherServers() : []
      await Promise.all(otherServerIds.map((id) => itemsFrom(ask, id, APPLY_AGAIN_CALL, { name, sha256 })))
      return true
    },
    async release(request) {
      if (!isServer()) throw noApiHere()
      return await withOwnApi(options, (api) =>
        releaseReport(api, request, readBack.helmErrorOf(request.name)),
      ).catch(rethrowForClient)
    },
    hasLeftovers: (name) => readLocalLeftovers(name).catch(() => queryLeftovers(name)),
    problems: () =>
      currentStates().flatMap((app) => (app.state === 'refused' ? [refusedAppProblem(app)] : [])),
    stop: pollEvery(POLL_INTERVAL_MS, () => void refresh(false)),
  }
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
  severity: 'error',
  message: `the manifest ${name} is ${isStalled ? 'still not applied' : 'refused by Kubernetes'}: ${reason}`,
  hint: isStalled
    ? STALLED_HINT
    : `correct the manifest and run \`muster app apply FILE --name ${name}\`, or remove it with \`muster app remove ${name}\`; Kubernetes keeps retrying the manifest`,
})
