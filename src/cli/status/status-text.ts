/** Renders the output of `muster status`. Callers must sanitize the status document first. */

import { UNREADY_REASONS } from '../../core/plan/vocabulary.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import { buildOverview, type Overview } from '../../core/status/overview/overview.ts'
import type { OverviewProblem } from '../../core/status/overview/problems.ts'
import { type Line, line } from '../../core/status/overview/tone.ts'
import {
  listServerVersions,
  type NodeStage,
  nodeName,
  type StatusDocument,
  type StatusNode,
} from '../../core/status/status.ts'
import { ageText, datastoreHealth, durationText, pathText, stageText } from '../../host/api/status-text.ts'
import { formatTable } from '../terminal/table.ts'
import { type Terminal, wrapText } from '../terminal/terminal.ts'

export interface StatusExtras {
  readonly health: ClusterHealth | null
  /** True if the status comes from a remote cluster instead of the local daemon. */
  readonly isRemote: boolean
}

/** Everything that the text of a status is rendered from. */
export interface StatusView {
  readonly status: StatusDocument
  readonly overview: Overview
  readonly isRemote: boolean
  readonly now: Date
  readonly terminal: Terminal
}

export function statusText(
  status: StatusDocument,
  now: Date,
  terminal: Terminal,
  { health, isRemote }: StatusExtras = { health: null, isRemote: false },
): string {
  const view = { status, overview: buildOverview(status, health, now), isRemote, now, terminal }
  return withGaps([headerLines(view), nodesTable(view), detailLines(view), allProblemLines(view)]).join('\n')
}

/** Puts an empty line between the blocks that are not empty. */
export const withGaps = (blocks: readonly (readonly string[])[]): string[] =>
  blocks.flatMap((lines) => (lines.length === 0 ? [] : ['', ...lines])).slice(1)

export function headerLines(view: StatusView): string[] {
  const { overview, terminal } = view
  const { tone, text } = overview.verdict
  const paragraphs = [`${formatClusterSummary(view)}; ${formatLocalNode(view)}`, terminal[tone](text)]
  return paragraphs.flatMap((paragraph) => wrapText('', paragraph, terminal.width))
}

export function formatClusterSummary({ status, overview, terminal }: StatusView): string {
  const { cluster, nodes, self } = status
  const { network, state, expect, leader } = cluster
  const title = `${terminal.strong(network)}: ${terminal[overview.verdict.tone](formatClusterState(status))}`

  if (!isFormed(status)) {
    return nodes.length > expect
      ? `${title}, ${nodes.length} machines discovered, ${expect} expected`
      : `${title}, ${nodes.length} of ${machineCountText(expect)} discovered`
  }

  const members = nodes.filter((node) => node.role !== 'pending')
  const parts = [
    title,
    `${members.filter((node) => node.alive).length} of ${machineCountText(members.length)}`,
  ]
  if (nodes.length > members.length) parts.push(`${nodes.length - members.length} more not admitted yet`)

  if (leader !== null) parts.push(`leader ${nodeName(status, leader)}`)
  // A machine that has not joined yet is not told who the leader is.
  else if (self.role !== 'pending' || state !== 'formed') parts.push(terminal.bad('no leader'))
  return parts.join(', ')
}

/** Whether the status describes a formed cluster, meaning that at least one machine has been assigned a role. */
const isFormed = ({ nodes }: StatusDocument): boolean => nodes.some((node) => node.role !== 'pending')

const machineCountText = (count: number): string => `${count} machine${count === 1 ? '' : 's'}`

function formatClusterState({ cluster: { state, id }, restore }: StatusDocument): string {
  if (state === 'conflict') return 'in conflict with another cluster'
  if (restore !== undefined) return `${state === 'degraded' ? 'degraded, ' : ''}a restore is under way`
  if (state === 'discovering') return id === null ? 'no cluster yet' : 'joining'
  return state === 'founding' ? 'forming' : state
}

export function formatLocalNode({ status, terminal, isRemote }: StatusView): string {
  const { name, role, address, stage, unready } = status.self
  const { kind } = status.distribution
  const stageTexts: Record<NodeStage, string> = {
    discovering: 'is looking for the others',
    founding: 'is forming the cluster',
    joining: 'is waiting to be admitted',
    meshing: 'is building its mesh',
    distributing: unready
      ? `runs ${kind}, but ${terminal.warn(UNREADY_REASONS[unready])}`
      : `is bringing up ${kind}`,
    ready: `is ${terminal.good('ready')}`,
    blocked: `is ${terminal.bad('blocked')} until an operator decides`,
    leaving: 'is leaving',
  }

  const machine = role === 'pending' ? name : `${name} (${[role, address ?? []].flat().join(', ')})`
  return `${isRemote ? `connected to ${machine}, which` : `this machine ${machine}`} ${stageTexts[stage]}`
}

function nodesTable(view: StatusView): string[] {
  const { status, terminal } = view
  const { nodes, distribution } = status
  const isAmbiguous = new Set(nodes.map((node) => node.name)).size < nodes.length

  // A column of versions stays empty if all machines have the same one.
  const versionsOf = (node: StatusNode) => [node.version, node.distributionVersion, node.os.version]
  const isMixed = [0, 1, 2].map(
    (column) => new Set(nodes.flatMap((node) => versionsOf(node)[column] ?? [])).size > 1,
  )

  const header = [
    'node',
    'id',
    'address',
    'role',
    'stage',
    'seen',
    'path',
    'muster',
    distribution.kind,
    'system',
    '',
  ]
  const rows = nodes.map((node) => [
    node.name,
    isAmbiguous ? `…${node.id.slice(-8)}` : '',
    node.address ?? '',
    ...stateCells(node, view),
    ...versionsOf(node).map((version, column) => (isMixed[column] && version) || ''),
    nodeMarks(node, view),
  ])

  const [headerLine = '', ...rowLines] = formatTable(header, rows)
  return [terminal.faint(headerLine), ...rowLines]
}

export function stateCells(
  node: StatusNode,
  { status, overview, terminal }: StatusView,
): [role: string, stage: string, seen: string, path: string] {
  const { name, alive, lastSeenMs } = node
  const role = isFormed(status) ? node.role : ''
  const lastSeen = lastSeenMs === null ? 'not yet' : `${durationText(lastSeenMs)} ago`
  if (overview.restarting.includes(name)) return [role, 'restarting', lastSeen, '']
  return [role, stageText(node), alive ? 'alive' : terminal.bad(lastSeen), pathText(node)]
}

export function nodeMarks({ id }: StatusNode, { status: { self, cluster }, isRemote }: StatusView): string {
  const marks: string[] = []
  if (id === self.id) marks.push(isRemote ? 'connected' : 'this machine')
  if (id === cluster.leader) marks.push('leader')
  return marks.join(', ')
}

export function detailLines(
  { status, overview, terminal }: StatusView,
  progressLines: readonly Line[] = [],
): string[] {
  const { cluster } = status
  const { work, figures, observations } = overview
  const lines = [line('datastore', formatDatastore(status, terminal))]

  if (cluster.id !== null) {
    const plan = cluster.planIndex === null ? 'none yet' : `${cluster.planIndex} of term ${cluster.term}`
    lines.push(line('plan', `${plan}, cluster ${cluster.id.slice(0, 12)}`))
  }
  if (cluster.address !== undefined) {
    const { address, holder } = cluster.address
    lines.push(
      line('address', `${address}, ${holder === null ? terminal.warn('not assigned') : `at ${holder}`}`),
    )
  }
  for (const item of work) lines.push(item, ...item.waitsFor.map((text) => line(item.label, text)))
  // The header already says how many machines are alive.
  lines.push(...progressLines, ...figures.filter(({ label }) => label !== 'machines alive'), ...observations)

  const labelWidth = Math.max(...lines.map(({ label }) => label.length))
  return lines.flatMap(({ label, text, tone }, index) => {
    const isRepeated = lines[index - 1]?.label === label
    return wrapText(
      `${(isRepeated ? '' : label).padEnd(labelWidth)}  `,
      tone === 'plain' ? text : terminal[tone](text),
      terminal.width,
    )
  })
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

export const allProblemLines = (view: StatusView): string[] =>
  view.overview.problems.flatMap((problem) => problemLines(problem, view))

export function problemLines(problem: OverviewProblem, { now, terminal }: StatusView): string[] {
  const { severity, tone, code, since, message, hint } = problem
  const age = since === undefined ? '' : `, for ${ageText(since, now)}`
  const label = terminal[tone === 'plain' ? 'strong' : tone](`${severity}:`)
  return [
    ...wrapText(`${label} `, `${message}${age} ${terminal.faint(`[${code}]`)}`, terminal.width),
    ...(hint === '' ? [] : wrapText('  hint: ', hint, terminal.width)),
  ]
}
