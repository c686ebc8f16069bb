/** Renders the output of `muster status`. Callers must sanitize the status document first. */

import { UNREADY_REASONS } from '../../core/plan/vocabulary.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import { buildOverview, type Overview } from '../../core/status/overview/overview.ts'
import type { OverviewProblem } from '../../core/status/overview/problems.ts'
import { type Line, line } from '../../core/status/overview/tone.ts'
import { listServerVersions, type StatusDocument, type StatusNode } from '../../core/status/status.ts'
import { ageText, datastoreHealth, durationText, pathText, stageText } from '../../host/api/status-text.ts'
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
  const overview = buildOverview(status, health, now)
  const blocks = [
    headerLines(status, overview, terminal, isRemote),
    nodesTable(status, overview, terminal, isRemote),
    detailLines(status, overview, terminal),
    overview.problems.flatMap((problem) => problemLines(problem, now, terminal)),
  ]
  return blocks
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join('\n'))
    .join('\n\n')
}

export function headerLines(
  status: StatusDocument,
  overview: Overview,
  terminal: Terminal,
  isRemote: boolean,
): string[] {
  const { tone, text } = overview.verdict
  const summary = `${formatClusterSummary(status, overview, terminal)}; ${formatLocalNode(status, terminal, isRemote)}`
  return [summary, terminal[tone](text)].flatMap((paragraph) => wrapText('', paragraph, terminal.width))
}

export function formatClusterSummary(
  status: StatusDocument,
  { verdict }: Overview,
  terminal: Terminal,
): string {
  const { cluster, nodes } = status
  const network = terminal.strong(cluster.network)
  const state = terminal[verdict.tone](formatClusterState(status))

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

function formatClusterState({ cluster: { state, id }, restore }: StatusDocument): string {
  if (state === 'conflict') return 'in conflict with another cluster'
  if (restore !== undefined) return `${state === 'degraded' ? 'degraded, ' : ''}a restore is under way`
  if (state === 'discovering') return id === null ? 'no cluster yet' : 'joining'
  return state === 'founding' ? 'forming' : state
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

function nodesTable(
  status: StatusDocument,
  overview: Overview,
  terminal: Terminal,
  isRemote: boolean,
): string[] {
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
    ...livenessCells(node, overview, terminal),
    pathText(node),
    musterVersion(node),
    kubernetesVersion(node),
    systemVersion(node),
    nodeMarks(status, node, isRemote),
  ])

  const [headerLine = '', ...rowLines] = formatTable(header, rows)
  return [terminal.faint(headerLine), ...rowLines]
}

/** Returns a machine's stage, and when it was last seen. */
export function livenessCells(
  node: StatusNode,
  { restarting }: Overview,
  terminal: Terminal,
): [string, string] {
  const { name, alive, lastSeenMs } = node
  if (alive) return [stageText(node), 'alive']
  const lastSeen = lastSeenMs === null ? 'not yet' : `${durationText(lastSeenMs)} ago`
  return restarting.includes(name) ? ['restarting', lastSeen] : [stageText(node), terminal.bad(lastSeen)]
}

export function nodeMarks({ self, cluster }: StatusDocument, { id }: StatusNode, isRemote: boolean): string {
  const marks: string[] = []
  if (id === self.id) marks.push(isRemote ? 'connected' : 'this machine')
  if (id === cluster.leader) marks.push('leader')
  return marks.join(', ')
}

export function detailLines(
  status: StatusDocument,
  { work, figures, observations }: Overview,
  terminal: Terminal,
  progressLines: readonly Line[] = [],
): string[] {
  const { cluster } = status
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

export function problemLines(problem: OverviewProblem, now: Date, terminal: Terminal): string[] {
  const { severity, tone, code, since, message, hint } = problem
  const age = since === undefined ? '' : `, for ${ageText(since, now)}`
  const label = terminal[tone === 'plain' ? 'strong' : tone](`${severity}:`)
  return [
    ...wrapText(`${label} `, `${message}${age} ${terminal.faint(`[${code}]`)}`, terminal.width),
    ...(hint === '' ? [] : wrapText('  hint: ', hint, terminal.width)),
  ]
}
