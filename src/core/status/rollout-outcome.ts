/** Tells from a status document whether a rollout has ended, and whether a cluster runs an OS image. */
import { isOldWindowWait } from '../old-formats/sentences.ts'
import { isImageOf, type OsRelease } from '../plan/os.ts'
import {
  countDone,
  osRolloutOf,
  type StatusDocument,
  type StatusRollout,
  settingsRolloutOf,
} from './status.ts'

export interface RolloutOutcome {
  /** `scheduled` waits for a maintenance window, and `stopped` waits for an operator. */
  readonly state: 'done' | 'running' | 'scheduled' | 'stopped'
  readonly text: string
}

export function rolloutOutcome(status: StatusDocument, kind: StatusRollout['kind']): RolloutOutcome {
  if (status.cluster.leader === null) return { state: 'running', text: `${status.self.name} sees no leader` }
  const latest = kind === 'os' ? osRolloutOf(status) : settingsRolloutOf(status)
  if (latest === null || latest.state === 'done') return { state: 'done', text: 'the rollout is done' }
  const { state, reason, target, nodes } = latest
  const what = `the rollout of ${kind === 'os' ? target : 'the settings'}`
  if (state !== 'running') {
    return { state: 'stopped', text: `${what} is ${state}${reason === null ? '' : `: ${reason}`}` }
  }
  const changing = nodes.find((node) => node.state === 'changing')
  const scheduled = nodes.find(({ isScheduled, detail }) => isScheduled ?? isOldWindowWait(detail))
  const shown = changing ?? scheduled
  const details = (shown ? [shown] : nodes.filter((node) => node.state === 'waiting').slice(0, 3)).map(
    ({ name, detail }) => `; ${name}: ${detail}`,
  )
  const { done, all } = countDone(latest)
  return {
    state: scheduled && !changing ? 'scheduled' : 'running',
    text: `${what}: ${done} of ${all} done${details.join('')}`,
  }
}

/** Whether all machines run this release, and no unfinished rollout can move them to another one. */
export function runsImage(status: StatusDocument, target: OsRelease): boolean {
  const latest = osRolloutOf(status)
  if (status.cluster.leader === null || (latest !== null && latest.state !== 'done')) return false
  const booted = status.nodes.flatMap(({ role, os }) => (role === 'pending' ? [] : [os.digest]))
  // A finished rollout vouches for the machines that report no image now.
  const known = latest === null || latest.isBack ? booted : booted.filter((digest) => digest !== null)
  return (
    known.length > 0 &&
    known.every((digest) => isImageOf(target, digest)) &&
    target.images.every(({ digest }) => latest?.digests?.includes(digest) ?? true)
  )
}
