/** Renders the screen of `muster top` from the cluster data, the UI state and the terminal size. */

import { percent } from '../../core/status/health.ts'
import { buildOverview, type Overview } from '../../core/status/overview/overview.ts'
import { line } from '../../core/status/overview/tone.ts'
import {
  countDone,
  type HistoryEntry,
  type StatusNode,
  type StatusRollout,
} from '../../core/status/status.ts'
import { durationText, pathText } from '../../host/api/status-text.ts'
import {
  detailLines,
  formatClusterSummary,
  headerLines,
  isFormed,
  livenessCells,
  nodeMarks,
  problemLines,
} from '../status/status-text.ts'
import { timeText } from '../status/watch.ts'
import { sizeText } from '../terminal/size.ts'
import { formatTable } from '../terminal/table.ts'
import { type Terminal, truncateText } from '../terminal/terminal.ts'
import { findSelectedNode, KEY_HELP, type ScrollRange, type TopState } from './keys.ts'
import type { TopData, TrafficRate } from './top-data.ts'

export interface ScreenSize {
  readonly rows: number
  readonly terminal: Terminal
  readonly now: Date
}

interface ScreenData extends TopData {
  readonly overview: Overview
}

const withOverview = (data: TopData, { now }: ScreenSize): ScreenData => ({
  ...data,
  overview: buildOverview(data.status, data.health, now),
})

export function screenLines(topData: TopData, state: TopState, size: ScreenSize): string[] {
  const data = withOverview(topData, size)
  const { rows, terminal } = size
  const body = state.view === 'cluster' ? clusterLines(data, state, size) : pageLines(data, state, size)
  const visibleBody = body.slice(0, Math.max(0, rows - 1))
  const gap = Array.from({ length: rows - 1 - visibleBody.length }, () => '')
  return [...visibleBody, ...gap, footer(data, state, terminal)].map((line) =>
    truncateText(line, terminal.width),
  )
}

export function scrollRange(topData: TopData, state: TopState, size: ScreenSize): ScrollRange {
  const data = withOverview(topData, size)
  const pageRows = Math.max(1, size.rows - 3)
  const maxScroll =
    state.view === 'cluster' ? 0 : Math.max(0, detailPageLines(data, state, size).length - pageRows)
  return { listedNodes: filterNodes(data, state, size.terminal), pageRows, maxScroll }
}

function footer({ daemonError }: ScreenData, state: TopState, terminal: Terminal): string {
  if (state.isTyping) return `/${state.filter}_  ${terminal.faint('Enter applies the filter, Esc clears it')}`
  if (daemonError !== null) return terminal.bad(daemonError)
  const keys = {
    cluster: 'q quit  ↑↓ choose  Enter details  l log  p problems  h history  / filter  ? help',
    machine: 'q quit  ↑↓ scroll  l log  Esc back',
  }
  return terminal.faint(
    state.view in keys ? keys[state.view as keyof typeof keys] : 'q quit  ↑↓ scroll  Esc back',
  )
}

/** The maximum number of terminal rows for the cluster history in `muster top`, including the heading. */
const HISTORY_ROWS_MAX = 6
const HISTORY_ROWS_MIN = 3
/** The rows that are reserved for the machine table, including its header. */
const MACHINE_ROWS_MIN = 5
/** A terminal with fewer rows shows only the summary, the verdict and the machine table. */
const FULL_LAYOUT_ROWS_MIN = 16
const SHOW_ALL_HINT = 'p shows all'

/** Lays out the overview. Problems get up to a third of the rows, and the machines and the history share the rest. */
function clusterLines(data: ScreenData, state: TopState, size: ScreenSize): string[] {
  const { status, overview } = data
  const { terminal } = size
  const totalRows = size.rows - 1
  const summary = headerLines(status, overview, terminal, data.isRemote)
  const machines = machineLines(data, state, terminal)

  if (size.rows < FULL_LAYOUT_ROWS_MIN) {
    return [
      formatClusterSummary(status, overview, terminal),
      overview.verdict.text,
      ...linesAroundSelection(machines, totalRows - 2, data, state, terminal),
    ]
  }

  const problems = limitLines(allProblemLines(data, size), Math.max(2, Math.floor(totalRows / 3)))
  const reservedRows = summary.length + problems.length + Math.min(machines.length, MACHINE_ROWS_MIN) + 2
  const activity = limitLines(activityLines(data, size), Math.max(2, totalRows - reservedRows))
  const remainingRows =
    totalRows - summary.length - activity.length - (problems.length === 0 ? 0 : problems.length + 1) - 1

  const minHistoryRows = remainingRows > 4 * HISTORY_ROWS_MIN ? HISTORY_ROWS_MIN : 0
  const historyRows = Math.min(
    HISTORY_ROWS_MAX,
    Math.max(minHistoryRows, remainingRows - machines.length - 1),
  )
  const history = historyRows < 2 ? [] : latestHistoryLines(data.history, historyRows - 1, terminal)
  const tableRows = remainingRows - (history.length === 0 ? 0 : history.length + 1)

  return withGaps([
    [...summary, ...activity],
    problems,
    linesAroundSelection(machines, tableRows, data, state, terminal),
    history,
  ])
}

const withGaps = (blocks: readonly (readonly string[])[]): string[] =>
  blocks.filter((lines) => lines.length > 0).flatMap((lines, index) => (index === 0 ? lines : ['', ...lines]))

function limitLines(lines: readonly string[], maxLines: number): string[] {
  if (lines.length <= maxLines) return [...lines]
  return [...lines.slice(0, maxLines - 1), `… ${lines.length - maxLines + 1} more lines: ${SHOW_ALL_HINT}`]
}

function activityLines({ status, overview }: ScreenData, { terminal }: ScreenSize): string[] {
  const bars = overview.work.flatMap((work) =>
    work.kind === 'rollout' ? line('progress', progressBar(work.rollout, terminal)) : [],
  )
  return detailLines(status, overview, terminal, bars)
}

const PROGRESS_BAR_WIDTH = 30

function progressBar(rollout: StatusRollout, { good }: Terminal): string {
  const { done, all: total } = countDone(rollout)
  const filledWidth = total === 0 ? 0 : Math.round((PROGRESS_BAR_WIDTH * done) / total)
  return `[${good('#'.repeat(filledWidth))}${'.'.repeat(PROGRESS_BAR_WIDTH - filledWidth)}] ${done} of ${total}`
}

const allProblemLines = ({ overview }: ScreenData, { now, terminal }: ScreenSize): string[] =>
  overview.problems.flatMap((problem) => problemLines(problem, now, terminal))

function machineLines(data: ScreenData, state: TopState, terminal: Terminal): string[] {
  return formatTable(
    MACHINE_TABLE_HEADER,
    filterNodes(data, state, terminal).map((node) => machineCells(node, data, terminal)),
  )
}

const MACHINE_TABLE_HEADER = [
  'machine',
  'role',
  'stage',
  'seen',
  'path',
  'address',
  'in',
  'out',
  'system',
  '',
]

function machineCells(
  node: StatusNode,
  { status, overview, rates, isRemote }: ScreenData,
  terminal: Terminal,
): string[] {
  const rate = rates.get(node.id)
  return [
    node.name,
    isFormed(status) ? node.role : '',
    ...livenessCells(node, overview, terminal),
    pathText(node),
    node.address ?? '',
    rateText(rate?.received),
    rateText(rate?.sent),
    node.os.version ?? '',
    nodeMarks(status, node, isRemote),
  ]
}

const rateText = (rate: TrafficRate['sent'] | undefined): string =>
  rate === undefined ? '' : `${sizeText(rate)}/s`

function filterNodes(data: ScreenData, { filter }: TopState, terminal: Terminal): StatusNode[] {
  const { nodes } = data.status
  if (filter === '') return [...nodes]
  const searchText = filter.toLowerCase()
  return nodes.filter((node) =>
    machineCells(node, data, terminal).join(' ').toLowerCase().includes(searchText),
  )
}

function linesAroundSelection(
  [header = '', ...lines]: readonly string[],
  rows: number,
  data: ScreenData,
  state: TopState,
  terminal: Terminal,
): string[] {
  const listedNodes = filterNodes(data, state, terminal)
  const selectedIndex = Math.max(
    0,
    listedNodes.findIndex(({ id }) => id === findSelectedNode(state, listedNodes)?.id),
  )

  const availableRows = Math.max(1, rows - 1)
  const firstIndex = Math.max(
    0,
    Math.min(selectedIndex - Math.floor(availableRows / 2), lines.length - availableRows),
  )
  const visible = lines.slice(firstIndex, firstIndex + availableRows).map((line, offset) => {
    const isSelected = firstIndex + offset === selectedIndex
    return isSelected ? terminal.selected(`> ${line}`) : `  ${line}`
  })

  const filterNote = state.filter === '' ? '' : `  (only with "${state.filter}")`
  const rangeText =
    lines.length > availableRows
      ? `  ${firstIndex + 1} to ${firstIndex + visible.length} of ${lines.length}`
      : ''
  return [terminal.faint(`  ${header}${rangeText}${filterNote}`), ...visible]
}

function latestHistoryLines(
  history: readonly HistoryEntry[],
  maxLines: number,
  terminal: Terminal,
): string[] {
  const visible = history.slice(-maxLines).toReversed()
  return visible.length === 0
    ? []
    : [terminal.faint('latest'), ...visible.map((entry) => entryText(entry, terminal))]
}

function entryText({ at, text, by }: HistoryEntry, terminal: Terminal): string {
  const when = terminal.faint(at === null ? '-'.padEnd(20) : timeText(new Date(at)))
  const requesterText =
    by === null ? '' : terminal.faint(` (${by.who} on ${by.where}${by.why === null ? '' : `: ${by.why}`})`)
  return `${when} ${text}${requesterText}`
}

function pageLines(data: ScreenData, state: TopState, size: ScreenSize): string[] {
  const { terminal } = size
  const lines = detailPageLines(data, state, size)
  const { pageRows, maxScroll } = scrollRange(data, state, size)
  const scroll = Math.min(state.scroll, maxScroll)
  const firstIndex = state.view === 'log' ? Math.max(0, lines.length - pageRows - scroll) : scroll

  const rangeText =
    maxScroll === 0
      ? ''
      : `, ${firstIndex + 1} to ${Math.min(lines.length, firstIndex + pageRows)} of ${lines.length}`
  return [
    terminal.strong(`${formatTitle(data, state)}${rangeText}`),
    '',
    ...lines.slice(firstIndex, firstIndex + pageRows),
  ]
}

function formatTitle(data: ScreenData, state: TopState): string {
  const name = findSelectedNode(state, data.status.nodes)?.name ?? 'no machine'
  const titles: Readonly<Record<TopState['view'], string>> = {
    cluster: data.status.cluster.network,
    machine: name,
    log: `log of ${name}`,
    problems: 'problems, and what is under way',
    history: 'history, the latest first',
    help: 'keys',
  }
  return titles[state.view]
}

function detailPageLines(data: ScreenData, state: TopState, size: ScreenSize): string[] {
  const { terminal, now } = size
  switch (state.view) {
    case 'cluster':
      return []
    case 'machine':
      return machineDetails(data, state, now, terminal)
    case 'log':
      return data.log.length === 0 ? ['no lines yet'] : [...data.log]
    case 'problems': {
      const problems = allProblemLines(data, size)
      return withGaps([problems.length === 0 ? ['no problems'] : problems, activityLines(data, size)])
    }
    case 'history':
      return data.history.toReversed().map((entry) => entryText(entry, terminal))
    case 'help':
      return formatTable(
        ['', ''],
        KEY_HELP.map((line) => [...line]),
      ).slice(1)
  }
}

function machineDetails(data: ScreenData, state: TopState, now: Date, terminal: Terminal): string[] {
  const node = findSelectedNode(state, data.status.nodes)
  if (node === undefined) return ['no machines discovered']

  const { status, history, overview } = data
  const [stage, lastSeen] = livenessCells(node, overview, terminal)
  const counters = data.traffic.find(({ id }) => id === node.id)
  const member = status.distribution.members.find(({ name }) => name === node.name)
  const system = [node.os.version, node.os.slot === null ? null : `slot ${node.os.slot}`, node.os.digest]

  const items: (readonly [string, string | null])[] = [
    ['id', node.id],
    ['role', [node.role, nodeMarks(status, node, data.isRemote)].filter((word) => word !== '').join(', ')],
    ['stage', stage],
    ['seen', lastSeen],
    ['path', pathText(node)],
    ['address', node.address],
    ['received', counters === undefined ? null : sizeText(counters.receivedBytes)],
    ['sent', counters === undefined ? null : sizeText(counters.sentBytes)],
    ['handshake', handshakeText(counters?.handshakeS ?? null, now)],
    ...formatUsage(data, node.id),
    ['system', system.filter((word) => word !== null).join(', ')],
    ['datastore', member === undefined ? null : memberText(member)],
    ...[status.rollout, status.beside].map((rollout) => ['rollout', stepText(rollout, node.name)] as const),
  ]

  const nodeHistory = history.filter(({ node: id }) => id === node.id).toReversed()
  return [
    ...items.flatMap(([label, text]) => (text === null || text === '' ? [] : [`${label.padEnd(11)}${text}`])),
    ...(nodeHistory.length === 0
      ? []
      : ['', terminal.faint('history'), ...nodeHistory.map((entry) => entryText(entry, terminal))]),
  ]
}

function formatUsage({ health }: ScreenData, id: string): [string, string][] {
  const machine = health?.machines.find((candidate) => candidate.id === id)
  if (machine === undefined) return []
  return [
    ['load', `${percent(machine.load)} of its cores`],
    ['memory', percent(machine.memory)],
    ...machine.disks.map(({ path, used }): [string, string] => ['disk', `${percent(used)} of ${path}`]),
  ]
}

const handshakeText = (seconds: number | null, now: Date): string | null =>
  seconds === null ? null : `${durationText(now.getTime() - seconds * 1_000)} ago`

const memberText = ({ voter, healthy }: { readonly voter: boolean; readonly healthy: boolean }): string =>
  `${voter ? 'member' : 'learner'}, ${healthy ? 'healthy' : 'not healthy'}`

function stepText(rollout: StatusRollout | null, name: string): string | null {
  const step = rollout?.nodes.find((candidate) => candidate.name === name)
  if (step === undefined) return null
  return [step.state, ...(step.detail === null ? [] : [step.detail])].join(': ')
}
