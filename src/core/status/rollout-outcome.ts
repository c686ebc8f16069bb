/** Tells from a status document whether a rollout has ended, and whether a cluster runs an OS image. */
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

  const latestRollout = kind === 'os' ? osRolloutOf(status) : settingsRolloutOf(status)
  if (latestRollout === null || latestRollout.state === 'done') {
    return { state: 'done', text: 'the rollout is done' }
  }

  const { state, reason, target, nodes } = latestRollout
  const subject = `the rollout of ${kind === 'os' ? target : 'the settings'}`
  if (state !== 'running') {
    return { state: 'stopped', text: `${subject} is ${state}${reason === null ? '' : `: ${reason}`}` }
  }

  const changing = nodes.find((node) => node.state === 'changing')
  const scheduled = nodes.find(({ isScheduled }) => isScheduled)
  const displayedNode = changing ?? scheduled
  const details = (
    displayedNode ? [displayedNode] : nodes.filter((node) => node.state === 'waiting').slice(0, 3)
  ).map(({ name, detail }) => `; ${name}: ${detail}`)

  const { done: doneCount, all: totalCount } = countDone(latestRollout)
  return {
    state: scheduled && !changing ? 'scheduled' : 'running',
    text: `${subject}: ${doneCount} of ${totalCount} done${details.join('')}`,
  }
}

/** Whether all machines run this release, and no unfinished rollout can move them to another one. */
export function runsImage(status: StatusDocument, target: OsRelease): boolean {
  const latestRollout = osRolloutOf(status)
  if (status.cluster.leader === null || (latestRollout !== null && latestRollout.state !== 'done')) {
    return false
  }

  const bootedDigests = status.nodes.flatMap(({ role, os }) => (role === 'pending' ? [] : [os.digest]))
  // A finished rollout vouches for the machines that report no image now.
  const knownDigests =
    latestRollout === null || latestRollout.isBack
      ? bootedDigests
      : bootedDigests.filter((digest) => digest !== null)
  return (
    knownDigests.length > 0 &&
    knownDigests.every((digest) => isImageOf(target, digest)) &&
    target.images.every(({ digest }) => latestRollout?.digests?.includes(digest) ?? true)
  )
}
