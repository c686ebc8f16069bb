/** The leader spreads the apps and their images, as spreading.ts and image-pulls.ts in core/placement decide. */
import { errorText } from '../../core/base/error-text.ts'
import { fullName, type NotSpread, WorkloadIndex } from '../../core/status/apps/workloads.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import {
  type LocalControlPlane,
  leadsControlPlane,
  withOwnApi,
} from '../../host/distribution/control-plane.ts'
import type { KubernetesApi } from '../../host/distribution/kubernetes/api.ts'
import { podPath } from '../../host/distribution/kubernetes/pods.ts'
import type { ClusterCaller } from '../../host/net/rpc/collect.ts'
import { readWorkloads } from '../../host/observe/health/read-workloads.ts'
import { NOT_SPREAD_NOTE } from '../../host/observe/health/workload-schemas.ts'
import { nextPull, type TriedPulls } from './core/image-pulls.ts'
import { isCalm, isSpreading, NOT_SPREADING, type SpreadAction, spreadApps } from './core/spreading.ts'
import { carryOutPull } from './pull-images.ts'

interface SpreadAppsOptions extends LocalControlPlane, ClusterCaller {
  /** False without failover, and around a shutdown. */
  isWanted(): boolean
  readonly log: WriteLog
}

const LOOK_MS = { idle: 30_000, spreading: 3_000 } as const
/** A rest is at least this many times as long as its look, which bounds the cost in a large cluster. */
const REST_TIMES = 5

export function startSpreadingApps(options: SpreadAppsOptions): ControllerLoop {
  const { status, log } = options
  let state = NOT_SPREADING
  let tried: TriedPulls = new Map()
  let isPulling = false
  const mayAct = (): boolean => options.isWanted() && leadsControlPlane(options) && isCalm(status())

  const look = async (api: KubernetesApi): Promise<void> => {
    const index = new WorkloadIndex(await readWorkloads(api, false), status().nodes, Date.now())
    // The next leader finds the pod of a pull, and ends it.
    isPulling &&= leadsControlPlane(options)
    if (!leadsControlPlane(options)) return
    const pull = nextPull(tried, index, mayAct(), performance.now())
    tried = pull.tried
    isPulling = pull.action.kind !== 'none'
    if (mayAct()) await spread(api, index)
    await carryOutPull(api, pull.action, options)
  }

  const spread = async (api: KubernetesApi, index: WorkloadIndex): Promise<void> => {
    const next = spreadApps(state, index, performance.now())
    state = next.state
    for (const action of next.actions) await carryOut(api, action, log)
  }

  return new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      const began = performance.now()
      if (mayAct() || isPulling) await withOwnApi(options, look)
      else state = { ...state, crowded: new Map() }
      const now = performance.now()
      return Math.max(
        LOOK_MS[isPulling || isSpreading(state, now) ? 'spreading' : 'idle'],
        REST_TIMES * (now - began),
      )
    },
    onError(error, failures) {
      if (failures === 3) log('warn', 'app.not-spread', { message: errorText(error) })
      return LOOK_MS.idle
    },
  })
}

async function carryOut(api: KubernetesApi, { kind, pod }: SpreadAction, log: WriteLog): Promise<void> {
  const note = async (why: NotSpread, message: string): Promise<void> => {
    if (pod.notSpread === why) return
    await api.request('PATCH', podPath(pod), {
      metadata: { annotations: { [NOT_SPREAD_NOTE]: why } },
    })
    log('warn', 'app.not-spread', { pod: fullName(pod), message })
  }
  if (kind === 'give-up') return await note('came-back', `the new pod came to ${pod.machine} again`)
  const refusal = await api.evict(pod)
  if (refusal === null) log('info', 'app.spreading', { pod: fullName(pod), from: pod.machine ?? '' })
  else await note('refused', refusal)
}
