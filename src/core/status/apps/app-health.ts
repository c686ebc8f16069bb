/** Determines whether each app is up from its clients' point of view, and if not, why. */
import { joinNames } from '../../base/join-names.ts'
import { type AppHealth, isAppDown, isAppUp } from '../health.ts'
import { cordonedNodeBlocking } from './crowding.ts'
import { type IngressGroup, listIngressGroups } from './ingress.ts'
import { pressureText } from './pressure.ts'
import { computeRisk } from './risks.ts'
import { type AppPod, fullName, type Workload, type WorkloadIndex } from './workloads.ts'

/** The grace period for an app's first start or update, which allows for image pulls and slow dependencies. */
export const APP_START_GRACE_MS = 10 * 60_000
const REASON_LENGTH_MAX = 300

/**
 * The reasons why a pod is not serving, by priority. The first that applies to any pod is shown for the app. `lost`:
 * its machine or volume is unavailable. `stuck`: it fails or takes too long. `left-behind`: it is on a failed machine,
 * and is being replaced. `over`: it has terminated or is terminating.
 */
const CAUSES_BY_PRIORITY = ['lost', 'stuck', 'starting', 'left-behind', 'over'] as const

interface PodReason {
  readonly cause: (typeof CAUSES_BY_PRIORITY)[number]
  readonly text: string
}

/** Returns the health of every app. Apps that are down come first, then apps with too few ready pods. */
export function evaluateApps(index: WorkloadIndex, wallMs: number): AppHealth[] {
  const apps = new Map(
    index.snapshot.workloads.map((workload) => [workload, healthFromPods(workload, index, wallMs)]),
  )
  const ingressGroups = listIngressGroups(index)

  const areDown = (controllers: IngressGroup['controllers']): boolean =>
    controllers.length > 0 && controllers.every((controller) => apps.get(controller)?.ready === 0)

  const isUnreachableGroup = ({ controllers }: IngressGroup): boolean =>
    index.hasNoEntryPoint || areDown(controllers)

  const reachableApps = new Set(
    ingressGroups.flatMap((group) => (isUnreachableGroup(group) ? [] : [...group.apps])),
  )
  for (const { controllers, apps: backends } of ingressGroups.filter(isUnreachableGroup)) {
    const reason = areDown(controllers)
      ? `its Ingress does not answer, because ${joinNames(controllers.map(fullName))} is down`
      : 'its Ingress does not answer through any server'
    const isStarting = controllers.some((controller) => apps.get(controller)?.isStarting === true)
    for (const workload of backends) {
      const app = apps.get(workload)
      if (app === undefined || app.ready === 0 || reachableApps.has(workload)) continue
      apps.set(workload, { ...app, why: reason.slice(0, REASON_LENGTH_MAX), isUnreachable: true, isStarting })
    }
  }

  return [...apps]
    .map(([workload, app]) => ({ ...app, ...computeRisk(workload, index, ingressGroups) }))
    .sort((a, b) => displayRank(a) - displayRank(b))
}

function displayRank(app: AppHealth): number {
  if (isAppDown(app)) return 0
  return isAppUp(app) ? 2 : 1
}

function healthFromPods(workload: Workload, index: WorkloadIndex, wallMs: number): AppHealth {
  const { kind, namespace, name, wanted, failure } = workload
  const pods = index.podsOf(workload)
  const restarts = pods.reduce((sum, pod) => sum + pod.restarts, 0)
  const app = {
    kind,
    namespace,
    name,
    ready: index.readyPodCount(workload),
    wanted,
    why: null,
    ...(restarts > 0 && { restarts }),
    ...(pods.some((pod) => findCrashLoop(pod, index) !== null) && { isCrashing: true }),
  }

  if ((isAppUp(app) && !workload.isUpdating) || index.snapshot.placement === null) return app

  const reasons = pods.flatMap((pod) => findPodReason(pod, workload, index, wallMs) ?? [])
  if (failure !== null) reasons.push({ cause: 'stuck', text: withQuotaHint(failure, pods) })
  const [topReason] = reasons.sort(
    (a, b) => CAUSES_BY_PRIORITY.indexOf(a.cause) - CAUSES_BY_PRIORITY.indexOf(b.cause),
  )

  const hasCause = (...causes: PodReason['cause'][]): boolean =>
    reasons.some(({ cause }) => causes.includes(cause))

  // The previous version's pods keep serving, but the app is not healthy if their replacements cannot run.
  if (isAppUp(app) && !hasCause('stuck')) return app

  const reason =
    topReason?.text ?? (pods.length === 0 ? 'it has no pods yet' : 'not all of its pods exist yet')
  const isNew = wallMs - workload.createdAt < APP_START_GRACE_MS

  return {
    ...app,
    why: `${isAppUp(app) ? 'its update is stuck: ' : ''}${reason}`.slice(0, REASON_LENGTH_MAX),
    ...(isAppUp(app) && { isUpdateStuck: true }),
    isStarting: !hasCause('lost', 'left-behind') && (isNew || !hasCause('stuck')),
    ...(app.ready === 0 && pods.length > 0 && { downMs: Math.max(0, wallMs - lastServedAt(pods, index)) }),
  }
}

/** A detached pod counts against the quota, so it can block its own replacement. */
function withQuotaHint(failure: string, pods: readonly AppPod[]): string {
  const detached = pods.find(({ isDetached }) => isDetached)
  const quota = /exceeded quota: ([\w.-]+)/.exec(failure)?.[1]
  if (detached === undefined || quota === undefined) return failure

  const { namespace, name, machine } = detached
  return `its old pod on ${machine} uses up the ResourceQuota ${quota}: raise the quota, or run \`kubectl -n ${namespace} delete pod --force ${name}\``
}

/**
 * Estimates when the app last served: the latest change of a pod's readiness, or last contact with a failed machine.
 */
const lastServedAt = (pods: readonly AppPod[], { unreachable }: WorkloadIndex): number =>
  pods.reduce(
    (latest, { machine, changedAt }) => Math.max(latest, unreachable.get(machine ?? '') ?? changedAt),
    0,
  )

/** The kubelet resets a container's restart back-off after a run of this length. */
const STABLE_RUN_DURATION_MS = 10 * 60_000

/**
 * Returns why a pod counts as crashing although it is ready right now, or null. That lasts until the container has run
 * twice as long as before. The kubelet's lease supplies the current time by the machine's own clock.
 */
export function findCrashLoop(pod: AppPod, index: WorkloadIndex): string | null {
  const now = index.nodes.get(pod.machine ?? '')?.renewedAt ?? null
  if (now === null || !index.isServing(pod)) return null

  const crash = pod.crashes.find(
    ({ count, ranMs, restartedAt }) =>
      count >= 2 && 2 * ranMs < STABLE_RUN_DURATION_MS && now - restartedAt <= 2 * ranMs,
  )
  return crash?.text ?? null
}

const withRestarts = (text: string, { name, restarts }: AppPod): string =>
  restarts < 2 ? text : `${text} (the pod ${name} has restarted ${restarts} times)`

/** Matches the kubelet's errors for a missing directory of a `local` or `hostPath` volume. */
const MISSING_DIRECTORY_PATTERN =
  /path "([^"]+)" does not exist|hostPath type check failed: (\S+) is not a directory/

function findPodReason(
  pod: AppPod,
  workload: Workload,
  index: WorkloadIndex,
  wallMs: number,
): PodReason | null {
  const { kind } = workload
  const crash = findCrashLoop(pod, index)
  if (crash !== null) return { cause: 'stuck', text: withRestarts(crash, pod) }
  if (index.isServing(pod)) return null
  if (pod.isTerminated) return pod.failure === null ? null : { cause: 'over', text: pod.failure }

  const volumeMachine = index.localVolumeOf(pod)?.machine ?? null
  const volumeMachineError = volumeMachine === null ? null : machineError(volumeMachine, index)
  if (volumeMachineError !== null) {
    const hint = lostVolumeHint(pod, volumeMachine ?? '', index)
    return { cause: 'lost', text: `its volume is on ${volumeMachine}, which ${volumeMachineError}; ${hint}` }
  }

  const error = pod.machine === null ? null : machineError(pod.machine, index)
  if (error !== null) {
    const text = `on ${pod.machine}, which ${error}${evictionText(pod, kind, index, wallMs)}`
    // A Deployment already replaces a terminating or detached pod on a failed machine. Rank the old pod's problem low
    // (`left-behind`), so that the status explains why the replacement is not ready.
    const isReplaced = kind === 'Deployment' && (pod.isTerminating || pod.isDetached)
    return { cause: isReplaced ? 'left-behind' : 'lost', text }
  }

  const locationText = pod.machine === null ? '' : ` on ${pod.machine}`
  if (pod.isTerminating) {
    return {
      cause: wallMs - (pod.graceEndsAt ?? wallMs) < APP_START_GRACE_MS ? 'over' : 'stuck',
      text: `the pod ${pod.name}${locationText} is terminating`,
    }
  }

  const pressure = pod.machine === null ? pressureText(index.nodes.get(volumeMachine ?? '')) : null
  if (pressure !== null) {
    return { cause: 'stuck', text: `its volume is on ${volumeMachine}, which ${pressure}` }
  }

  const cordonedMachine = pod.machine === null ? cordonedNodeBlocking(pod, workload, index) : null
  if (cordonedMachine !== null) {
    return {
      cause: 'stuck',
      text: `it needs ${cordonedMachine}, which is cordoned: run \`kubectl uncordon ${cordonedMachine}\``,
    }
  }

  const isYoung = wallMs - pod.createdAt < APP_START_GRACE_MS
  if (pod.sandboxError !== undefined) return { cause: isYoung ? 'starting' : 'stuck', text: pod.sandboxError }
  if (pod.failure !== null) return { cause: 'stuck', text: withRestarts(pod.failure, pod) }
  if (pod.isRunning) {
    return {
      cause: isYoung && pod.restarts === 0 ? 'starting' : 'stuck',
      text: withRestarts(`it is running${locationText}, but not ready`, pod),
    }
  }

  const [, localPath, hostPath] = MISSING_DIRECTORY_PATTERN.exec(pod.mountError ?? '') ?? []
  const missingPath = localPath ?? hostPath
  if (missingPath !== undefined) {
    return { cause: 'lost', text: `the directory of its volume is gone from ${pod.machine}: ${missingPath}` }
  }
  return { cause: isYoung ? 'starting' : 'stuck', text: pod.mountError ?? `it is starting${locationText}` }
}

/** A restore discards the writes since the last backup, which a standby or a machine that responds still has. */
function lostVolumeHint(pod: AppPod, machine: string, index: WorkloadIndex): string {
  const standby = index.standbysOf(pod)[0]?.standby ?? null
  if (standby !== null && index.unreachable.has(machine))
    return `its standby ${standby} takes over if its copy is current`

  return index.liveMachines.has(machine)
    ? 'the machine responds and keeps the data: run `muster doctor` there'
    : 'if it is lost, use `muster volume restore`'
}

/** Returns a phrase such as "is unreachable" for a machine that cannot run pods, or null if the machine works. */
function machineError(name: string, { unreachable, liveMachines, nodes }: WorkloadIndex): string | null {
  if (unreachable.has(name)) return 'is unreachable'
  const node = nodes.get(name)
  if (node === undefined)
    return liveMachines.has(name) ? 'has no Node in Kubernetes' : 'is not in the cluster'
  return node.isReady ? null : 'is not ready in Kubernetes'
}

/** Describes what happens next to a pod on a failed machine, based on the Node's taint and the pod's tolerations. */
function evictionText(
  pod: AppPod,
  kind: Workload['kind'],
  { nodes, liveMachines }: WorkloadIndex,
  wallMs: number,
): string {
  if (kind === 'StatefulSet') {
    const isLive = liveMachines.has(pod.machine ?? '')
    return `; a StatefulSet waits until that machine is ${isLive ? 'ready' : 'back, or removed'}`
  }
  const taint = nodes.get(pod.machine ?? '')?.taint ?? null
  if (kind === 'DaemonSet' || pod.isTerminating || pod.isDetached || taint === null) return ''

  const matchingTolerations = pod.tolerations.filter(({ key }) => key === '' || key === taint.key)
  // Kubernetes applies the first matching toleration.
  const [{ seconds } = { seconds: 0 }] = matchingTolerations
  if (seconds === null) return '; its toleration keeps it there'

  const minutes = Math.ceil((taint.addedAt + 1_000 * seconds - wallMs) / 60_000)
  return minutes > 0 ? `; Kubernetes starts it elsewhere in ${minutes} min` : ''
}
