/** Renders the output of `muster status`. Callers must sanitize the status document first. */

import { lockLabel, UNREADY_REASONS } from '../../core/plan/vocabulary.ts'
import {
  type ClusterHealth,
  describeOverloads,
  heavyPodLines,
  isAppDown,
  isAppUp,
  problemsOfOtherMachines,
} from '../../core/status/health.ts'
import {
  countDone,
  hasKubernetes,
  listServerVersions,
  type StatusDocument,
  type StatusNode,
  type StatusProblem,
  type StatusRollout,
} from '../../core/status/status.ts'
import {
  ageText,
  bySeverity,
  datastoreHealth,
  durationText,
  pathText,
  stageText,
  statusFigures,
  waitingText,
} from '../../host/api/status-text.ts'
import { formatTable } from '../terminal/table.ts'
import { type Terminal, wrapText } from '../terminal/terminal.ts'

export interface StatusExtras {
  readonly health: ClusterHealth | null
  /** True if the status comes from a remote cluster instead of the local daemon. */
  readonly isRemote: boolean
}

export function statusText(
  status: StatusDocument,
  now: Date,
  terminal: Terminal,
  { health, isRemote }: StatusExtras = { health: null, isRemote: false },
): string {
  const { width } = terminal
  const blocks = [
    wrapText(
      '',
      `${formatClusterSummary(status, terminal)}; ${formatLocalNode(status, terminal, isRemote)}`,
      width,
    ),
    nodesTable(status, terminal, isRemote),
    detailLines(status, now, terminal, healthLines(status, health, now, terminal)),
    [...status.problems, ...problemsOfOtherMachines(status, health)]
      .sort(bySeverity)
      .flatMap((problem) => problemLines(problem, now, terminal)),
  ]
  return blocks
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join('\n'))
    .join('\n\n')
}

export function formatClusterSummary(status: StatusDocument, terminal: Terminal): string {
  const { cluster, nodes } = status
  const network = terminal.strong(cluster.network)
  const state = formatClusterState(status, terminal)

  if (!isFormed(status)) {
    const discoveredCount = nodes.length
    const count =
      discoveredCount > cluster.expect
        ? `${discoveredCount} machines`
        : `${discoveredCount} of ${machineCountText(cluster.expect)}`
    const expected = discoveredCount > cluster.expect ? `, ${cluster.expect} expected` : ''
    return `${network}: ${state}, ${count} discovered${expected}`
  }

  const members = nodes.filter((node) => node.role !== 'pending')
  const alive = members.filter((node) => node.alive).length
  const pending = nodes.length - members.length
  const waiting = pending === 0 ? '' : `, ${pending} more not admitted yet`

  // Do not print "no leader" on a machine that has not joined yet, because such a machine is not
  // told who the leader is.
  const isLeaderUnknown = status.self.role === 'pending' && cluster.state === 'formed'
  const noLeaderText = isLeaderUnknown ? '' : `, ${terminal.bad('no leader')}`
  const leader = cluster.leader === null ? noLeaderText : `, leader ${nameOf(status, cluster.leader)}`
  return `${network}: ${state}, ${alive} of ${machineCountText(members.length)}${waiting}${leader}`
}

/** Whether the status describes a formed cluster, meaning that at least one machine has been assigned a role. */
export const isFormed = ({ nodes }: StatusDocument): boolean => nodes.some((node) => node.role !== 'pending')

const machineCountText = (count: number): string => `${count} machine${count === 1 ? '' : 's'}`

function formatClusterState({ cluster, restore }: StatusDocument, terminal: Terminal): string {
  if (restore !== undefined && cluster.state !== 'conflict') {
    const restoreText = terminal.warn('a restore is under way')
    return cluster.state === 'degraded' ? `${terminal.bad('degraded')}, ${restoreText}` : restoreText
  }
  switch (cluster.state) {
    case 'discovering':
      return terminal.warn(cluster.id === null ? 'no cluster yet' : 'joining')
    case 'founding':
      return terminal.warn('forming')
    case 'formed':
      return terminal.good('formed')
    case 'degraded':
      return terminal.bad('degraded')
    case 'conflict':
      return terminal.bad('in conflict with another cluster')
  }
}

function nameOf({ nodes }: StatusDocument, id: string): string {
  return nodes.find((node) => node.id === id)?.name ?? shortId(id)
}

const shortId = (id: string): string => `…${id.slice(-8)}`

export function formatLocalNode(status: StatusDocument, terminal: Terminal, isRemote: boolean): string {
  const { self } = status
  const roleAndAddress =
    self.role === 'pending' ? '' : ` (${[self.role, self.address ?? []].flat().join(', ')})`
  const stage = formatStage(self, status.distribution.kind, terminal)
  return isRemote
    ? `connected to ${self.name}${roleAndAddress}, which ${stage}`
    : `this machine ${self.name}${roleAndAddress} ${stage}`
}

function formatStage({ stage, unready }: StatusDocument['self'], kind: string, terminal: Terminal): string {
  switch (stage) {
    case 'discovering':
      return 'is looking for the others'
    case 'founding':
      return 'is forming the cluster'
    case 'joining':
      return 'is waiting to be admitted'
    case 'meshing':
      return 'is building its mesh'
    case 'distributing':
      if (unready === undefined) return `is bringing up ${kind}`
      return `runs ${kind}, but ${terminal.warn(UNREADY_REASONS[unready])}`
    case 'ready':
      return `is ${terminal.good('ready')}`
    case 'blocked':
      return `is ${terminal.bad('blocked')} until an operator decides`
    case 'leaving':
      return 'is leaving'
  }
}

function nodesTable(status: StatusDocument, terminal: Terminal, isRemote: boolean): string[] {
  const names = status.nodes.map((node) => node.name)
  const isAmbiguous = new Set(names).size < names.length

  /** Creates a table column that stays empty if all machines have the same value. */
  const columnIfMixed = (readValue: (node: StatusNode) => string | null | undefined) => {
    const isMixed = new Set(status.nodes.flatMap((node) => readValue(node) ?? [])).size > 1
    return (node: StatusNode): string => (isMixed ? (readValue(node) ?? '') : '')
  }

  const musterVersion = columnIfMixed(({ version }) => version)
  const kubernetesVersion = columnIfMixed(({ distributionVersion }) => distributionVersion)
  const { kind } = status.distribution
  const systemVersion = columnIfMixed(({ os }) => os?.version)

  const header = ['node', 'id', 'address', 'role', 'stage', 'seen', 'path', 'muster', kind, 'system', '']
  const rows = status.nodes.map((node) => [
    node.name,
    isAmbiguous ? shortId(node.id) : '',
    node.address ?? '',
    isFormed(status) ? node.role : '',
    stageText(node),
    formatLastSeen(node, terminal),
    pathText(node),
    musterVersion(node),
    kubernetesVersion(node),
    systemVersion(node),
    nodeMarks(status, node, isRemote),
  ])

  const [headerLine = '', ...rowLines] = formatTable(header, rows)
  return [terminal.faint(headerLine), ...rowLines]
}

export function formatLastSeen({ alive, lastSeenMs }: StatusNode, terminal: Terminal): string {
  if (alive) return 'alive'
  return terminal.bad(lastSeenMs === null ? 'not yet' : `${durationText(lastSeenMs)} ago`)
}

export function nodeMarks({ self, cluster }: StatusDocument, { id }: StatusNode, isRemote: boolean): string {
  const marks: string[] = []
  if (id === self.id) marks.push(isRemote ? 'connected' : 'this machine')
  if (id === cluster.leader) marks.push('leader')
  return marks.join(', ')
}

export function healthLines(
  status: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
  { warn, bad }: Terminal,
): (readonly [label: string, text: string])[] {
  if (health === null) return []

  // Report unknown app health explicitly, because a missing line would suggest that all is well.
  const areAppsUnknown =
    hasKubernetes(status) && status.distribution.members.length > 0 && health.apps === null
  const unknownAppsLines = areAppsUnknown
    ? [['apps up', warn('unknown: Kubernetes has not responded yet')] as const]
    : []
  const appsNotUp = (health.apps ?? []).filter((app) => !isAppUp(app))
  const {
    unanswered = [],
    risks = [],
    pressures = [],
    oomKills = [],
    interruptedJobs = [],
  } = health.remarks ?? {}
  const healthSummary = statusFigures(status, health, now, true).filter(
    ([label]) => label !== 'machines alive',
  )

  return [
    ...unknownAppsLines,
    ...healthSummary,
    ...appsNotUp.slice(0, LISTED_APPS_MAX).map((app) => {
      const text = `${app.namespace}/${app.name}, ${app.ready} of ${app.wanted}`
      return [
        'not up',
        `${(isAppDown(app) ? bad : warn)(text)}${app.why === null ? '' : `: ${app.why}`}`,
      ] as const
    }),
    ...(appsNotUp.length > LISTED_APPS_MAX
      ? [['not up', `and ${appsNotUp.length - LISTED_APPS_MAX} more`] as const]
      : []),
    ...unanswered.map((text) => ['no answer', warn(text)] as const),
    ...pressures.map((text) => ['pressure', warn(text)] as const),
    ...oomKills.map((text) => ['out of memory', warn(text)] as const),
    ...interruptedJobs.map((text) => ['failed Job', warn(text)] as const),
    ...heavyPodLines(status, health).map((text) => ['heavy pod', warn(text)] as const),
    ...risks.map((text) => ['at risk', text] as const),
    ...health.machines.flatMap((machine) => {
      const name = status.nodes.find(({ id }) => id === machine.id)?.name ?? machine.id
      return describeOverloads(machine).map(
        (overload) => ['overloaded', warn(`${name}: ${overload}`)] as const,
      )
    }),
  ]
}

const LISTED_APPS_MAX = 20

export function detailLines(
  status: StatusDocument,
  now: Date,
  terminal: Terminal,
  extraItems: readonly (readonly [label: string, text: string])[] = [],
): string[] {
  const { cluster, act: lock, rollout, beside, waitingFor } = status
  const items: [label: string, text: string][] = [['datastore', formatDatastore(status, terminal)]]

  if (cluster.id !== null) {
    const plan = cluster.planIndex === null ? 'none yet' : `${cluster.planIndex} of term ${cluster.term}`
    items.push(['plan', `${plan}, cluster ${cluster.id.slice(0, 12)}`])
  }
  if (cluster.address !== undefined) {
    const { address, holder } = cluster.address
    items.push(['address', `${address}, ${holder === null ? terminal.warn('not assigned') : `at ${holder}`}`])
  }
  if (lock !== null) {
    items.push(['under way', `${lock.node}: ${lockLabel(lock.kind)}, for ${durationText(lock.ageMs)}`])
  }
  if (rollout !== null && rollout.state !== 'done') items.push(['rollout', formatRollout(rollout, terminal)])
  if (beside?.state === 'halted' || beside?.state === 'paused') {
    items.push(['rollout', formatRollout(beside, terminal)])
  }
  for (const other of status.otherRollouts ?? []) items.push(['rollout', formatRollout(other, terminal)])
  for (const [label, text] of extraItems) items.push([label, text])
  for (const text of waitingFor) items.push(['waiting for', terminal.warn(waitingText(text, now))])

  const labelWidth = Math.max(...items.map(([label]) => label.length))
  return items.flatMap(([label, text], index) => {
    const isRepeated = items[index - 1]?.[0] === label
    return wrapText(`${(isRepeated ? '' : label).padEnd(labelWidth)}  `, text, terminal.width)
  })
}

function formatRollout(rollout: StatusRollout, terminal: Terminal): string {
  const { target, command, state, reason } = rollout
  const { done, all: total } = countDone(rollout)
  const runningText = rollout.isDeferred === true ? 'deferred for unreachable agents' : state
  const stateText = state === 'running' ? runningText : terminal.warn(state)
  const reasonText = reason === null ? '' : ` (${reason})`
  return `${command === undefined ? 'to ' : 'of '}${target ?? 'new settings'}, ${stateText}${reasonText}: ${done} of ${total} done`
}

function formatDatastore(status: StatusDocument, terminal: Terminal): string {
  const { cluster, distribution, nodes } = status
  const { kind, healthy, members } = distribution
  const version = listServerVersions(status).join(' and ') || distribution.version
  if (kind === 'none') return 'none, mesh only'

  if (!healthy && members.length === 0) {
    // This machine cannot reach etcd. If another machine is ready, etcd must nevertheless have been created.
    const isFormedElsewhere = nodes.some(({ stage }) => stage === 'ready')
    // Do not report etcd as "not formed yet" while the state of a reachable machine is unknown, because that machine
    // may be running etcd.
    const isStageUnknown = cluster.id !== null && nodes.some(({ alive, stage }) => alive && stage === null)
    if (isFormedElsewhere || isStageUnknown) return `${kind}, not reachable from this machine yet`
    return distribution.silent === true ? `${kind}, formed, but not answering yet` : `${kind}, not formed yet`
  }

  const { tone, text } = datastoreHealth({ healthy, members })
  const memberTexts = members.map(({ name, voter, healthy: isHealthy }) => {
    const notes = [voter ? [] : 'learner', isHealthy ? [] : terminal.bad('not healthy')].flat()
    return notes.length === 0 ? name : `${name} (${notes.join(', ')})`
  })
  const memberList = memberTexts.length === 0 ? '' : `: ${memberTexts.join(', ')}`
  return `${kind}${version === null ? '' : ` ${version}`}, ${terminal[tone](text)}${memberList}`
}

export function problemLines(problem: StatusProblem, now: Date, terminal: Terminal): string[] {
  const { severity, code, since, message, hint } = problem
  const paint = { error: terminal.bad, warning: terminal.warn, info: terminal.strong }[severity]
  const text = `${message}, for ${ageText(since, now)} ${terminal.faint(`[${code}]`)}`
  return [
    ...wrapText(`${paint(`${severity}:`)} `, text, terminal.width),
    ...(hint === '' ? [] : wrapText('  hint: ', hint, terminal.width)),
  ]
}
