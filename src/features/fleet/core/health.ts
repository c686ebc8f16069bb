/** Turns a site's status and the readiness of its apps into a list of faults. */
import { rolloutOutcome } from '../../../core/status/rollout-outcome.ts'
import {
  hasKubernetes,
  osRolloutOf,
  type StatusDocument,
  settingsRolloutOf,
} from '../../../core/status/status.ts'
import { appPart, type Part } from './parts.ts'

export interface Fault {
  /** Identifies the fault across runs, such as `app.kiosk` or `machine.till-2`. Sites store it. */
  readonly id: string
  /** A `latent` fault, such as a machine that is down, does not affect the soak by itself. */
  readonly kind: 'latent' | 'unknown' | 'unready' | 'broken'
  readonly why: string
  /** The part of the folder that the site cannot test while it has this fault. */
  readonly part: Part | null
}

export interface OpenRollout {
  readonly part: 'settings' | 'image'
  /** `scheduled` waits for a maintenance window. */
  readonly state: 'running' | 'scheduled'
  readonly why: string
}

export interface ObservedApp {
  readonly name: string
  readonly sha256: string
  readonly state: 'applied' | 'pending' | 'refused'
  readonly reason: string | null
}

interface Blocker {
  readonly reason: string
  readonly isFinal?: boolean | undefined
}

export interface ObservedReadiness extends Pick<ObservedApp, 'name' | 'sha256'> {
  readonly blockers: readonly Blocker[]
  readonly failingCronJobs?: readonly (Blocker & { readonly name: string })[] | undefined
  readonly restarts: number
  readonly isUnknown: boolean
  readonly isUnreadable?: boolean | undefined
  readonly steadyMs?: number | undefined
}

export interface Health {
  /** The first rollout that can still end by itself. */
  readonly rollout: OpenRollout | null
  readonly faults: readonly Fault[]
  readonly apps: readonly ObservedReadiness[]
}

export const KUBERNETES_FAULT = 'kubernetes'

export const isKubernetesDown = (status: StatusDocument): boolean =>
  hasKubernetes(status) && !status.distribution.healthy

/** Returns the state of a site's rollouts and machines. The site must have a leader. */
export function clusterHealth(status: StatusDocument): Pick<Health, 'rollout' | 'faults'> {
  const down = status.nodes.filter(({ role, alive }) => role !== 'pending' && !alive).map(({ name }) => name)
  const faults: Fault[] = down.map((name) => ({
    id: `machine.${name}`,
    kind: 'latent',
    why: `the machine ${name} is down`,
    part: null,
  }))
  if (isKubernetesDown(status)) {
    faults.push({ id: KUBERNETES_FAULT, kind: 'latent', why: 'Kubernetes is not healthy', part: null })
  }

  const open: OpenRollout[] = []
  for (const part of ['settings', 'image'] as const) {
    const rollout = part === 'image' ? osRolloutOf(status) : settingsRolloutOf(status)
    const { state, text: why } = rolloutOutcome(status, part === 'image' ? 'os' : 'distribution')
    // An operator ends an unwanted image rollout by aborting it.
    if (rollout === null || state === 'done' || (part === 'image' && rollout.state === 'aborted')) continue
    if (state === 'stopped') {
      faults.push({ id: `${part}.${rollout.number}`, kind: 'broken', why, part })
    } else if (waitsForRepair(rollout, down)) {
      for (const name of down) faults.push({ id: `machine.${name}`, kind: 'unknown', why, part })
    } else {
      open.push({ part, state, why })
    }
  }
  return { rollout: open[0] ?? null, faults }
}

/** Whether a rollout can continue only after one of the machines that are `down` has returned. */
function waitsForRepair({ nodes }: NonNullable<StatusDocument['rollout']>, down: readonly string[]): boolean {
  if (nodes.some(({ state }) => state === 'changing')) return false
  const waiting = nodes.filter(({ state }) => state === 'waiting')
  const waitingServers = waiting.filter(({ role }) => role === 'server')
  const next = waitingServers.length > 0 ? waitingServers : waiting
  if (next.length > 0 && next.every(({ name }) => down.includes(name))) return true
  const servers = nodes.filter(({ role }) => role === 'server')
  const running = servers.filter(({ name }) => !down.includes(name))
  const canSpareServer = running.length - 1 > servers.length / 2
  return waitingServers.length > 0 && running.length < servers.length && !canSpareServer
}

/** `unchecked` names the apps that only have to be applied. */
export function appHealth(
  apps: readonly ObservedApp[],
  readiness: readonly ObservedReadiness[],
  unchecked: readonly string[],
): Pick<Health, 'apps' | 'faults'> {
  const faults: Fault[] = []
  for (const app of apps) {
    const part = appPart(app.name)
    const isChecked = !unchecked.includes(app.name)
    const found = readiness.find(({ name, sha256 }) => name === app.name && sha256 === app.sha256)
    const fault = applyFault(app) ?? (isChecked ? readinessFault(app.name, found) : null)
    if (fault !== null) faults.push({ ...fault, id: part, part })
    if (!isChecked) continue
    for (const { name, reason, isFinal } of found?.failingCronJobs ?? []) {
      const why = `the CronJob ${name} of the app ${app.name} fails: ${reason}`
      faults.push({ id: `cronjob.${name}`, kind: isFinal ? 'broken' : 'unready', why, part: null })
    }
  }
  return { faults, apps: readiness.filter(({ name }) => !unchecked.includes(name)) }
}

type Finding = Pick<Fault, 'kind' | 'why'> | null

function applyFault({ name, state, reason }: ObservedApp): Finding {
  if (state === 'refused') {
    return { kind: 'broken', why: `Kubernetes cannot apply the app ${name}: ${reason}` }
  }
  return state === 'pending' ? { kind: 'unknown', why: `the app ${name} is not applied yet` } : null
}

function readinessFault(name: string, found: ObservedReadiness | undefined): Finding {
  const app = `the app ${name}`
  if (found === undefined) return { kind: 'unknown', why: `the readiness of ${app} is unknown` }
  const blocker = found.blockers.find(({ isFinal }) => isFinal) ?? found.blockers[0]
  if (blocker !== undefined) {
    return { kind: blocker.isFinal ? 'broken' : 'unready', why: `${app} is not ready: ${blocker.reason}` }
  }
  if (found.isUnreadable) return { kind: 'unknown', why: `the Helm release of ${app} cannot be read` }
  const why = `${app} has custom resources and no pods, so its readiness is unknown: list it under \`unchecked\``
  return found.isUnknown ? { kind: 'broken', why } : null
}
