/** Turns a site's status and the readiness of its apps into a list of faults. */
import { rolloutOutcome } from '../../../core/status/rollout-outcome.ts'
import {
  hasKubernetes,
  osRolloutOf,
  type StatusDocument,
  settingsRolloutOf,
} from '../../../core/status/status.ts'
import { type AppFindings, type ApplyState, judgeApp } from '../../apps/core/verdict.ts'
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

export interface ObservedApp extends ApplyState {
  readonly name: string
  readonly sha256: string
  readonly reason: string | null
}

export interface ObservedReadiness extends Pick<ObservedApp, 'name' | 'sha256'>, AppFindings {
  readonly restarts: number
  readonly steadyMs: number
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
  const downMachines = status.nodes
    .filter(({ role, alive }) => role !== 'pending' && !alive)
    .map(({ name }) => name)
  const faults: Fault[] = downMachines.map((name) => ({
    id: `machine.${name}`,
    kind: 'latent',
    why: `the machine ${name} is down`,
    part: null,
  }))
  if (isKubernetesDown(status)) {
    faults.push({ id: KUBERNETES_FAULT, kind: 'latent', why: 'Kubernetes is not healthy', part: null })
  }

  const openRollouts: OpenRollout[] = []
  for (const part of ['settings', 'image'] as const) {
    const rollout = part === 'image' ? osRolloutOf(status) : settingsRolloutOf(status)
    const { state, text: description } = rolloutOutcome(status, part === 'image' ? 'os' : 'distribution')
    // An operator ends an unwanted image rollout by aborting it.
    if (rollout === null || state === 'done' || (part === 'image' && rollout.state === 'aborted')) continue
    if (state === 'stopped') {
      faults.push({ id: `${part}.${rollout.number}`, kind: 'broken', why: description, part })
    } else if (waitsForRepair(rollout, downMachines)) {
      for (const name of downMachines) {
        faults.push({ id: `machine.${name}`, kind: 'unknown', why: description, part })
      }
    } else {
      openRollouts.push({ part, state, why: description })
    }
  }
  return { rollout: openRollouts[0] ?? null, faults }
}

/** Whether a rollout can continue only after one of `downMachines` has returned. */
function waitsForRepair(
  { nodes }: NonNullable<StatusDocument['rollout']>,
  downMachines: readonly string[],
): boolean {
  if (nodes.some(({ state }) => state === 'changing')) return false
  const waiting = nodes.filter(({ state }) => state === 'waiting')
  const waitingServers = waiting.filter(({ role }) => role === 'server')
  const nextMachines = waitingServers.length > 0 ? waitingServers : waiting
  if (nextMachines.length > 0 && nextMachines.every(({ name }) => downMachines.includes(name))) return true

  const servers = nodes.filter(({ role }) => role === 'server')
  const runningServers = servers.filter(({ name }) => !downMachines.includes(name))
  const canSpareServer = runningServers.length - 1 > servers.length / 2
  return waitingServers.length > 0 && runningServers.length < servers.length && !canSpareServer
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
    const appReadiness = readiness.find(({ name, sha256 }) => name === app.name && sha256 === app.sha256)
    const fault = isChecked || app.state !== 'applied' ? appFault(app, appReadiness) : null
    if (fault !== null) faults.push({ ...fault, id: part, part })

    if (!isChecked) continue
    for (const { name, reason, isFinal } of appReadiness?.failingCronJobs ?? []) {
      const description = `the CronJob ${name} of the app ${app.name} fails: ${reason}`
      faults.push({
        id: `cronjob.${name}`,
        kind: isFinal ? 'broken' : 'unready',
        why: description,
        part: null,
      })
    }
  }
  return { faults, apps: readiness.filter(({ name }) => !unchecked.includes(name)) }
}

function appFault(
  app: ObservedApp,
  readiness: ObservedReadiness | undefined,
): Pick<Fault, 'kind' | 'why'> | null {
  const subject = `the app ${app.name}`
  const { verdict, reasons } = judgeApp(app, readiness)
  switch (verdict) {
    case 'refused':
      return { kind: 'broken', why: `Kubernetes cannot apply ${subject}: ${app.reason}` }
    case 'pending':
      return { kind: 'unknown', why: `${subject} is not applied yet` }
    case 'unknown':
      return {
        kind: 'unknown',
        why: readiness
          ? `the Helm release of ${subject} cannot be read`
          : `the readiness of ${subject} is unknown`,
      }
    case 'failed':
    case 'not-ready':
      return {
        kind: verdict === 'failed' ? 'broken' : 'unready',
        why: `${subject} is not ready: ${reasons[0]}`,
      }
    case 'unchecked':
      return {
        kind: 'broken',
        why: `${subject} has custom resources and no pods, so its readiness is unknown: list it under \`unchecked\``,
      }
    // Each failing CronJob is a fault of its own, so that a site can have had it before the release.
    case 'failing':
    case 'ready':
      return null
  }
}
