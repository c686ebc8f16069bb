/** Runs on the leader, and spreads the apps and their images as core/spreading.ts and core/image-pulls.ts decide. */

import { errorText } from '../../core/base/error-text.ts'
import type { MissingImage } from '../../core/status/apps/images.ts'
import { fullName, type NotSpread, WorkloadIndex, type Workloads } from '../../core/status/apps/workloads.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import {
  getLocalApiClient,
  type LocalApiClient,
  leadsControlPlane,
} from '../../host/distribution/control-plane.ts'
import type { KubernetesApi } from '../../host/distribution/kubernetes/api.ts'
import { podPath } from '../../host/distribution/kubernetes/pods.ts'
import { readWorkloads } from '../../host/observe/health/read-workloads.ts'
import { NOT_SPREAD_ANNOTATION } from '../../host/observe/health/workload-schemas.ts'
import { nextPull, postponePull, type TriedPulls } from './core/image-pulls.ts'
import { isSpreading, mayRebalance, NOT_SPREADING, type SpreadAction, spreadApps } from './core/spreading.ts'
import { beginPull, endPull, pullObstacleOn } from './pull-images.ts'

const POLL_INTERVAL_MS = { idle: 30_000, spreading: 3_000 } as const
/** The minimum delay between pod rebalancing checks, as a multiple of a check's duration. It limits the API load. */
const IDLE_TIME_FACTOR = 5

export function startSpreadingApps(
  context: FeatureContext,
  isEnabled: () => boolean,
  volumes: Pick<Feature, 'standbys'>,
): ControllerLoop {
  const { status, members, clock, log } = context
  let state = NOT_SPREADING
  let triedPulls: TriedPulls = new Map()
  let isPulling = false
  /** The result of each machine's last check, so that a lasting obstacle is logged only once. */
  const obstacles = new Map<string, string | null>()
  const mayAct = (): boolean => isEnabled() && leadsControlPlane(context) && mayRebalance(status())

  /** Uses watched lists only to find that there is nothing to do. Every action follows from a fresh read. */
  const readIndex = async ({ api, watchedList }: LocalApiClient): Promise<WorkloadIndex> => {
    const standbys = (await volumes.standbys?.()) ?? []
    const toIndex = (workloads: Workloads) =>
      new WorkloadIndex({ ...workloads, standbys }, members(), clock.now())

    if (!isPulling && state.crowdedSince.size === 0) {
      const index = toIndex(await readWorkloads(api, false, watchedList))
      const now = clock.monotonic()
      const hasPull = nextPull(triedPulls, index, true, now).action.kind !== 'none'
      if (!hasPull && spreadApps(state, index, now).actions.length === 0) return index
    }
    return toIndex(await readWorkloads(api, /* isBrief */ false))
  }

  const runPass = async (client: LocalApiClient): Promise<void> => {
    const { api } = client
    const index = await readIndex(client)
    // Stop tracking an image pre-pull after losing leadership. The next leader finds the pre-pull pod and deletes it.
    isPulling &&= leadsControlPlane(context)
    if (!leadsControlPlane(context)) return

    const pull = nextPull(triedPulls, index, mayAct(), clock.monotonic())
    triedPulls = pull.tried
    isPulling = pull.action.kind !== 'none'

    if (mayAct()) await spread(api, index)
    if (pull.action.kind === 'end') await endPull(api, pull.action.pod, log)
    if (pull.action.kind === 'begin') await pullOrPostpone(api, pull.action.missing)
  }

  const pullOrPostpone = async (api: KubernetesApi, missing: MissingImage): Promise<void> => {
    const { machine, image } = missing
    const previous = obstacles.get(machine)
    const obstacle = await pullObstacleOn(machine, context.ask)
    obstacles.set(machine, obstacle)
    if (obstacle === null) return await beginPull(api, missing, log)

    triedPulls = postponePull(triedPulls, missing, clock.monotonic())
    if (obstacle !== previous) {
      log('warn', 'image.not-pulled', { machine, image: image.name, message: obstacle })
    }
  }

  const spread = async (api: KubernetesApi, index: WorkloadIndex): Promise<void> => {
    const decision = spreadApps(state, index, clock.monotonic())
    state = decision.state
    for (const action of decision.actions) await performSpreadAction(api, action, log)
  }

  return new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      const startedAt = clock.monotonic()
      if (mayAct() || isPulling) await runPass(await getLocalApiClient(context))
      else state = { ...state, crowdedSince: new Map() }

      const now = clock.monotonic()
      return Math.max(
        POLL_INTERVAL_MS[isPulling || isSpreading(state, now) ? 'spreading' : 'idle'],
        IDLE_TIME_FACTOR * (now - startedAt),
      )
    },
    onError(error, failures) {
      if (failures === 3) log('warn', 'app.not-spread', { message: errorText(error) })
      return POLL_INTERVAL_MS.idle
    },
  })
}

async function performSpreadAction(
  api: KubernetesApi,
  { kind, pod }: SpreadAction,
  log: WriteLog,
): Promise<void> {
  const annotateNotSpread = async (reason: NotSpread, message: string): Promise<void> => {
    if (pod.notSpread === reason) return
    await api.request('PATCH', podPath(pod), {
      metadata: { annotations: { [NOT_SPREAD_ANNOTATION]: reason } },
    })
    log('warn', 'app.not-spread', { pod: fullName(pod), message })
  }

  if (kind === 'give-up') {
    return await annotateNotSpread('came-back', `the new pod was scheduled on ${pod.machine} again`)
  }
  const refusal = await api.evict(pod)
  if (refusal === null) log('info', 'app.spreading', { pod: fullName(pod), from: pod.machine ?? '' })
  else await annotateNotSpread('refused', refusal)
}
