/** Sums up the state of a cluster in a sentence or two, for readers who know nothing about Kubernetes. */
import { joinNames } from '../../base/join-names.ts'
import { hasTrait } from '../../base/problem.ts'
import { type ClusterHealth, describeOverloads, groupAppsByOwner, isAppDown, isAppUp } from '../health.ts'
import { hasKubernetes, nodeName, type StatusDocument } from '../status.ts'
import type { OverviewProblem } from './problems.ts'
import type { Line } from './tone.ts'

export interface Verdict {
  readonly tone: 'good' | 'warn' | 'bad'
  readonly text: string
}

/** The parts of the overview that decide the verdict. */
export interface Findings {
  /** The problems of all machines, worst first. */
  readonly problems: readonly OverviewProblem[]
  /** What is amiss with apps and resources. Unlike a problem, an observation has no code. */
  readonly observations: readonly Line[]
  /** The names of the machines that are down as planned, for a rollout step or a guarded command. */
  readonly restarting: readonly string[]
}

export function decideVerdict(
  status: StatusDocument,
  health: ClusterHealth | null,
  findings: Findings,
  showsNames: boolean,
): Verdict {
  const { cluster, nodes, restore } = status
  const { problems, observations, restarting } = findings
  if (cluster.state === 'conflict') {
    return { tone: 'bad', text: 'Two clusters are in conflict: an operator has to decide.' }
  }

  const members = nodes.filter(({ role }) => role !== 'pending')
  const lost = members
    .filter(({ name, alive }) => !alive && !restarting.includes(name))
    .map(({ name }) => name)
  // A server that restarts makes the state `degraded`, and a leader that restarts causes an election.
  const isDegraded = cluster.state === 'degraded' && restarting.length === 0
  const tones = [...problems, ...observations].map(({ tone }) => tone)
  const isBad = isDegraded || lost.length > 0 || tones.includes('bad')
  const tone = isBad ? 'bad' : 'warn'

  if (cluster.state === 'discovering' || cluster.state === 'founding') {
    const summary = cluster.id === null ? 'There is no cluster yet' : 'This machine is not in its cluster yet'
    return { tone, text: `${summary}: ${nodes.length} of ${cluster.expect} machines were found.` }
  }
  if (restore !== undefined) {
    return { tone, text: `A restore is under way: waiting for ${joinNames(restore.waitsFor)}.` }
  }

  const { userApps = [], systemApps = [] } = (health && groupAppsByOwner(health)) ?? {}
  const failingApps = userApps.filter((app) => !isAppUp(app))
  const lostText =
    lost.length === 0 ? null : `${joinNames(lost)} ${lost.length === 1 ? 'does' : 'do'} not answer`
  const sentences: string[] = []

  if (failingApps.length > 0) {
    const count = `${failingApps.length} of ${userApps.length} apps ${failingApps.length === 1 ? 'is' : 'are'}`
    const names = showsNames ? `: ${joinNames(failingApps.map(({ name }) => name))}` : ''
    sentences.push(`${count} not ${failingApps.some(isAppDown) ? 'up' : 'fully up'}${names}`)
    if (lostText !== null) sentences.push(lostText)
  } else if (isBad) {
    const downComponents = systemApps.filter(isAppDown).map(({ name }) => name)
    const error = describeError(status, findings, downComponents)
    const sentence = lostText ?? error.replace(/^./, (letter) => letter.toUpperCase())
    sentences.push(userApps.length > 0 ? `All apps are up, but ${lostText ?? error}` : sentence)
  } else if (tones.includes('warn')) {
    sentences.push(`The cluster works, but ${describeWarning(status, health)}`)
  } else {
    sentences.push(health?.apps == null || restarting.length > 0 ? 'The cluster works' : 'Everything works')
  }

  if (restarting.length > 0) sentences.push(`A planned restart is under way on ${joinNames(restarting)}`)
  const unchecked = members.filter(
    ({ id, alive }) =>
      alive && id !== status.self.id && !health?.machines.some((machine) => machine.id === id),
  )
  if (unchecked.length > 0 && !isBad) {
    sentences.push(`There is no health report from ${joinNames(unchecked.map(({ name }) => name))} yet`)
  }
  return { tone: isBad || tones.includes('warn') ? tone : 'good', text: `${sentences.join('. ')}.` }
}

function describeError(
  { cluster }: StatusDocument,
  { problems }: Findings,
  downComponents: string[],
): string {
  if (cluster.state === 'degraded' && cluster.leader === null) {
    return 'too few servers are reachable to change anything'
  }
  if (downComponents.length > 0) return `part of Kubernetes itself is down: ${joinNames(downComponents)}`
  const [worstProblem] = problems
  return worstProblem && hasTrait(worstProblem, 'data-at-risk') ? 'data is at risk' : 'something is broken'
}

function describeWarning(status: StatusDocument, health: ClusterHealth | null): string {
  if (hasKubernetes(status) && health?.apps == null) return 'the health of the apps is unknown'
  if (health?.remarks?.unanswered.length) return 'apps may not answer from outside'
  for (const machine of health?.machines ?? []) {
    const [overload] = describeOverloads(machine)
    if (overload !== undefined) return `on ${nodeName(status, machine.id)} the ${overload}`
  }
  return 'something needs attention'
}
