/** Renders the screen of `muster top` from the cluster data, the UI state and the terminal size. */

import { percent } from '../../core/status/health.ts'
import { buildOverview } from '../../core/status/overview/overview.ts'
import { line } from '../../core/status/overview/tone.ts'
import {
  countDone,
  type HistoryEntry,
  type StatusNode,
  type StatusRollout,
} from '../../core/status/status.ts'
import { durationText } from '../../host/api/status-text.ts'
import {
  allProblemLines,
  detailLines,
  formatClusterSummary,
  headerLines,
  nodeMarks,
  type StatusView,
  stateCells,
  withGaps,
} from '../status/status-text.ts'
import { timeText } from '../status/watch.ts'
import { sizeText } from '../terminal/size.ts'
import { formatTable } from '../terminal/table.ts'
import { type Terminal, truncateText } from '../terminal/terminal.ts'
import { findSelectedNode, KEY_HELP, type ScrollRange, type TopState } from './keys.ts'
import type { TopData } from './top-data.ts'

export interface ScreenSize {
  readonly rows: number
  readonly terminal: Terminal
  readonly now: Date
}

interface Screen extends TopData, TopState, ScreenSize, StatusView {}

const screenOf = (data: TopData, state: TopState, size: ScreenSize): Screen => ({
  ...data,
  ...state,
  ...size,
  overview: buildOverview(data.status, data.health, size.now),
})

export function screenLines(data: TopData, state: TopState, size: ScreenSize): string[] {
  const screen = screenOf(data, state, size)
  const body = state.view === 'cluster' ? clusterLines(screen) : pageLines(screen)
  const visibleBody = Array.from({ length: size.rows - 1 }, (_, row) => body[row] ?? '')
  return [...visibleBody, footer(screen)].map((text) => truncateText(text, size.terminal.width))
}

export function scrollRange(data: TopData, state: TopState, size: ScreenSize): ScrollRange {
  const screen = screenOf(data, state, size)
  const { pageRows, maxScroll } = layOutPage(screen)
  return { listedNodes: filterNodes(screen), pageRows, maxScroll }
}

function footer({ daemonError, isTyping, filter, view, terminal: { faint, bad } }: Screen): string {
  if (isTyping) return `/${filter}_  ${faint('Enter applies the filter, Esc clears it')}`
  if (daemonError !== null) return bad(daemonError)
  if (view === 'cluster') {
    return faint('q quit  ↑↓ choose  Enter details  l log  p problems  h history  / filter  ? help')
  }
  return faint(`q quit  ↑↓ scroll  ${view === 'machine' ? 'l log  ' : ''}Esc back`)
}

/** The maximum number of terminal rows for the cluster history in `muster top`, including the heading. */
const HISTORY_ROWS_MAX = 6
const HISTORY_ROWS_MIN = 3
/** The rows that are reserved for the machine table, including its header. */
const MACHINE_ROWS_MIN = 5
/** A terminal with fewer rows shows only the summary, the verdict and the machine table. */
const FULL_LAYOUT_ROWS_MIN = 16

/** Lays out the overview. Problems get up to a third of the rows, and the machines and the history share the rest. */
function clusterLines(screen: Screen): string[] {
  const { overview, history, rows, terminal } = screen
  const totalRows = rows - 1
  const nodes = filterNodes(screen)
  if (rows < FULL_LAYOUT_ROWS_MIN) {
    return [
      formatClusterSummary(screen),
      overview.verdict.text,
      ...machineLines(screen, nodes, totalRows - 2),
    ]
  }

  const machineRows = nodes.length + 1
  const header = headerLines(screen)
  const problems = limitLines(allProblemLines(screen), Math.floor(totalRows / 3))
  const reservedRows = header.length + problems.length + Math.min(machineRows, MACHINE_ROWS_MIN) + 2
  const activity = limitLines(activityLines(screen), Math.max(2, totalRows - reservedRows))
  const upperLines = [...withGaps([[...header, ...activity], problems]), '']
  const remainingRows = totalRows - upperLines.length

  const minHistoryRows = remainingRows > 4 * HISTORY_ROWS_MIN ? HISTORY_ROWS_MIN : 0
  const historyRows = Math.min(HISTORY_ROWS_MAX, Math.max(minHistoryRows, remainingRows - machineRows - 1))
  const latest = historyRows < 2 ? [] : historySection('latest', history.slice(1 - historyRows), terminal)
  return [...upperLines, ...machineLines(screen, nodes, remainingRows - latest.length), ...latest]
}

function limitLines(lines: string[], maxLines: number): string[] {
  if (lines.length <= maxLines) return lines
  return [...lines.slice(0, maxLines - 1), `… ${lines.length - maxLines + 1} more lines: p shows all`]
}

function activityLines(screen: Screen): string[] {
  const bars = screen.overview.work.flatMap((work) =>
    work.kind === 'rollout' ? line('progress', progressBar(work.rollout, screen.terminal)) : [],
  )
  return detailLines(screen, bars)
}

const PROGRESS_BAR_WIDTH = 30

function progressBar(rollout: StatusRollout, { good }: Terminal): string {
  const { done, all: total } = countDone(rollout)
  const filledWidth = total === 0 ? 0 : Math.round((PROGRESS_BAR_WIDTH * done) / total)
  return `[${good('#'.repeat(filledWidth))}${'.'.repeat(PROGRESS_BAR_WIDTH - filledWidth)}] ${done} of ${total}`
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

function machineCells(node: StatusNode, screen: Screen): string[] {
  const rate = screen.rates.get(node.id)
  return [
    node.name,
    ...stateCells(node, screen),
    node.address ?? '',
    ...[rate?.received, rate?.sent].map((bytes) => (bytes === undefined ? '' : `${sizeText(bytes)}/s`)),
    node.os.version ?? '',
    nodeMarks(node, screen),
  ]
}

const filterNodes = (screen: Screen): StatusNode[] =>
  screen.status.nodes.filter((node) =>
    machineCells(node, screen).join(' ').toLowerCase().includes(screen.filter.toLowerCase()),
  )

/** Renders the part of the machine table that surrounds the selected machine. */
function machineLines(screen: Screen, nodes: readonly StatusNode[], rows: number): string[] {
  const { filter, machine, terminal } = screen
  const [header, ...lines] = formatTable(
    MACHINE_TABLE_HEADER,
    nodes.map((node) => machineCells(node, screen)),
  )
  const selectedIndex = Math.max(
    0,
    nodes.findIndex(({ id }) => id === machine),
  )

  const availableRows = Math.max(1, rows - 1)
  const firstIndex = Math.max(
    0,
    Math.min(selectedIndex - Math.floor(availableRows / 2), lines.length - availableRows),
  )
  const visible = lines
    .map((text, index) => (index === selectedIndex ? terminal.selected(`> ${text}`) : `  ${text}`))
    .slice(firstIndex, firstIndex + availableRows)

  const filterNote = filter && `  (only with "${filter}")`
  return [
    terminal.faint(`  ${header}${rangeText('  ', firstIndex, visible, lines)}${filterNote}`),
    ...visible,
  ]
}

/** Says which lines are visible, unless all are. */
const rangeText = (
  prefix: string,
  firstIndex: number,
  visible: readonly string[],
  all: readonly string[],
): string =>
  visible.length === all.length
    ? ''
    : `${prefix}${firstIndex + 1} to ${firstIndex + visible.length} of ${all.length}`

const historySection = (title: string, history: readonly HistoryEntry[], terminal: Terminal): string[] =>
  history.length === 0 ? [] : ['', terminal.faint(title), ...historyLines(history, terminal)]

const historyLines = (history: readonly HistoryEntry[], { faint }: Terminal): string[] =>
  history.toReversed().map(({ at, text, by }) => {
    const when = faint(at === null ? '-'.padEnd(20) : timeText(new Date(at)))
    const requester =
      by === null ? '' : faint(` (${by.who} on ${by.where}${by.why === null ? '' : `: ${by.why}`})`)
    return `${when} ${text}${requester}`
  })

function layOutPage(screen: Screen) {
  const [title, lines] = pageContent(screen)
  const pageRows = Math.max(1, screen.rows - 3)
  return { title, lines, pageRows, maxScroll: Math.max(0, lines.length - pageRows) }
}

function pageLines(screen: Screen): string[] {
  const { title, lines, pageRows, maxScroll } = layOutPage(screen)
  const scroll = Math.min(screen.scroll, maxScroll)
  const firstIndex = screen.view === 'log' ? maxScroll - scroll : scroll
  const visible = lines.slice(firstIndex, firstIndex + pageRows)
  return [screen.terminal.strong(`${title}${rangeText(', ', firstIndex, visible, lines)}`), '', ...visible]
}

function pageContent(screen: Screen): [title: string, lines: readonly string[]] {
  const { view, status, log, history, terminal } = screen
  const node = findSelectedNode(screen, status.nodes)
  const name = node?.name ?? 'no machine'

  switch (view) {
    case 'cluster':
      return ['', []]
    case 'machine':
      return [name, node === undefined ? ['no machines discovered'] : machineDetails(node, screen)]
    case 'log':
      return [`log of ${name}`, log.length === 0 ? ['no lines yet'] : log]
    case 'problems': {
      const problems = allProblemLines(screen)
      const lines = withGaps([problems.length === 0 ? ['no problems'] : problems, activityLines(screen)])
      return ['problems, and what is under way', lines]
    }
    case 'history':
      return ['history, the latest first', historyLines(history, terminal)]
    case 'help':
      return ['keys', formatTable(['', ''], KEY_HELP).slice(1)]
  }
}

function machineDetails(node: StatusNode, screen: Screen): string[] {
  const { status, health, traffic, history, now, terminal } = screen
  const { id, name, os } = node
  const lines: string[] = []
  /** Adds a line with the parts that are known. */
  const add = (label: string, ...parts: (string | null | undefined)[]): void => {
    const text = parts.filter(Boolean).join(', ')
    if (text !== '') lines.push(`${label.padEnd(11)}${text}`)
  }

  const [, stage, lastSeen, path] = stateCells(node, screen)
  add('id', id)
  add('role', node.role, nodeMarks(node, screen))
  add('stage', stage)
  add('seen', lastSeen)
  add('path', path)
  add('address', node.address)

  const counters = traffic.find((peer) => peer.id === id)
  if (counters !== undefined) {
    const { receivedBytes, sentBytes, handshakeS } = counters
    add('received', sizeText(receivedBytes))
    add('sent', sizeText(sentBytes))
    if (handshakeS !== null) add('handshake', `${durationText(now.getTime() - handshakeS * 1_000)} ago`)
  }

  const usage = health?.machines.find((machine) => machine.id === id)
  if (usage !== undefined) {
    add('load', `${percent(usage.load)} of its cores`)
    add('memory', percent(usage.memory))
    for (const disk of usage.disks) add('disk', `${percent(disk.used)} of ${disk.path}`)
  }
  add('system', os.version, os.slot && `slot ${os.slot}`, os.digest)

  const member = status.distribution.members.find((candidate) => candidate.name === name)
  if (member)
    add('datastore', member.voter ? 'member' : 'learner', member.healthy ? 'healthy' : 'not healthy')
  for (const rollout of [status.rollout, status.beside]) {
    const step = rollout?.nodes.find((candidate) => candidate.name === name)
    if (step) add('rollout', step.detail === null ? step.state : `${step.state}: ${step.detail}`)
  }

  return [
    ...lines,
    ...historySection(
      'history',
      history.filter((entry) => entry.node === id),
      terminal,
    ),
  ]
}
