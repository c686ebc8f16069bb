/** Renders the screen of `muster top` from the cluster data, the UI state and the terminal size. */

import { percent } from '../../core/status/health.ts'
import {
  countDone,
  type HistoryEntry,
  type StatusNode,
  type StatusRollout,
} from '../../core/status/status.ts'
import { bySeverity, durationText, pathText, stageText } from '../../host/api/status-text.ts'
import {
  clusterWords,
  factLines,
  healthLines,
  isFormed,
  nodeMarks,
  problemLines,
  seenWords,
  selfWords,
} from '../status/status-text.ts'
import { timeText } from '../status/watch.ts'
import { sizeText } from '../terminal/size.ts'
import { table } from '../terminal/table.ts'
import { type Terminal, truncated, wrapped } from '../terminal/terminal.ts'
import { chosenOf, KEY_HELP, type ScrollRange, type TopState } from './keys.ts'
import type { TopData, TrafficRate } from './top-data.ts'

export interface ScreenSize {
  readonly rows: number
  readonly terminal: Terminal
  readonly now: Date
}

export function screenLines(seen: TopData, state: TopState, room: ScreenSize): string[] {
  const { rows, terminal } = room
  const body = state.view === 'cluster' ? clusterLines(seen, state, room) : pageLines(seen, state, room)
  const above = body.slice(0, Math.max(0, rows - 1))
  const gap = Array.from({ length: rows - 1 - above.length }, () => '')
  return [...above, ...gap, footer(seen, state, terminal)].map((line) => truncated(line, terminal.width))
}

export function scrollRange(seen: TopData, state: TopState, room: ScreenSize): ScrollRange {
  const page = Math.max(1, room.rows - 3)
  const beyond = state.view === 'cluster' ? 0 : Math.max(0, longLines(seen, state, room).length - page)
  return { listed: listedOf(seen, state, room.terminal), page, beyond }
}

function footer({ daemonError }: TopData, state: TopState, terminal: Terminal): string {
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
const HISTORY_ROWS = 6
const HISTORY_ROWS_LEAST = 3
/** The rows that are reserved for the machine table, including its header. */
const MACHINE_ROWS_LEAST = 5
/** A terminal with fewer rows shows only a summary line and the machine table. */
const ROWS_LEAST = 14
const ALL = 'p shows all'

function clusterLines(seen: TopData, state: TopState, room: ScreenSize): string[] {
  const { status } = seen
  const { terminal } = room
  const total = room.rows - 1
  const head = wrapped(
    '',
    `${clusterWords(status, terminal)}; ${selfWords(status, terminal, seen.isElsewhere)}`,
    terminal.width,
  )
  const machines = machineLines(seen, state, terminal)
  if (room.rows < ROWS_LEAST) {
    return [clusterWords(status, terminal), ...linesAroundChosen(machines, total - 1, seen, state, terminal)]
  }
  const problems = shortened(problemsOf(seen, room), Math.max(2, Math.floor(total / 3)))
  const taken = head.length + problems.length + Math.min(machines.length, MACHINE_ROWS_LEAST) + 2
  const work = shortened(workOf(seen, room), Math.max(2, total - taken))
  const rest = total - head.length - work.length - (problems.length === 0 ? 0 : problems.length + 1) - 1
  const least = rest > 4 * HISTORY_ROWS_LEAST ? HISTORY_ROWS_LEAST : 0
  const historyRows = Math.min(HISTORY_ROWS, Math.max(least, rest - machines.length - 1))
  const history = historyRows < 2 ? [] : latest(seen.history, historyRows - 1, terminal)
  const tableRows = rest - (history.length === 0 ? 0 : history.length + 1)
  return withGaps([
    [...head, ...work],
    problems,
    linesAroundChosen(machines, tableRows, seen, state, terminal),
    history,
  ])
}

const withGaps = (blocks: readonly (readonly string[])[]): string[] =>
  blocks.filter((lines) => lines.length > 0).flatMap((lines, at) => (at === 0 ? lines : ['', ...lines]))

function shortened(lines: readonly string[], most: number): string[] {
  if (lines.length <= most) return [...lines]
  return [...lines.slice(0, most - 1), `… ${lines.length - most + 1} more lines: ${ALL}`]
}

function workOf({ status, health }: TopData, { now, terminal }: ScreenSize): string[] {
  const rollouts = [status.rollout, status.beside].filter((rollout) => rollout !== null)
  const more = [...healthLines(status, health, now, terminal), ...rollouts.flatMap(progressOf(terminal))]
  return factLines(status, now, terminal, more)
}

const BAR = 30

const progressOf =
  ({ good }: Terminal) =>
  (rollout: StatusRollout): [string, string][] => {
    if (rollout.state === 'done') return []
    const { done, all } = countDone(rollout)
    const full = all === 0 ? 0 : Math.round((BAR * done) / all)
    const changing = rollout.nodes.filter(({ state }) => state === 'changing').map(({ name }) => name)
    const who = changing.length === 0 ? '' : `, now ${changing.join(', ')}`
    return [['progress', `[${good('#'.repeat(full))}${'.'.repeat(BAR - full)}] ${done} of ${all}${who}`]]
  }

const problemsOf = ({ status }: TopData, { now, terminal }: ScreenSize): string[] =>
  status.problems.toSorted(bySeverity).flatMap((problem) => problemLines(problem, now, terminal))

function machineLines(seen: TopData, state: TopState, terminal: Terminal): string[] {
  return table(
    HEADER,
    listedOf(seen, state, terminal).map((node) => cells(node, seen, terminal)),
  )
}

const HEADER = ['machine', 'role', 'stage', 'seen', 'path', 'address', 'in', 'out', 'system', '']

function cells(node: StatusNode, { status, rates, isElsewhere }: TopData, terminal: Terminal): string[] {
  const rate = rates.get(node.id)
  return [
    node.name,
    isFormed(status) ? node.role : '',
    stageText(node),
    seenWords(node, terminal),
    pathText(node),
    node.address ?? '',
    rateText(rate?.received),
    rateText(rate?.sent),
    node.os.version ?? '',
    nodeMarks(status, node, isElsewhere),
  ]
}

const rateText = (rate: TrafficRate['sent'] | undefined): string =>
  rate === undefined ? '' : `${sizeText(rate)}/s`

function listedOf(seen: TopData, { filter }: TopState, terminal: Terminal): StatusNode[] {
  const { nodes } = seen.status
  if (filter === '') return [...nodes]
  const wanted = filter.toLowerCase()
  return nodes.filter((node) => cells(node, seen, terminal).join(' ').toLowerCase().includes(wanted))
}

function linesAroundChosen(
  [header = '', ...lines]: readonly string[],
  rows: number,
  seen: TopData,
  state: TopState,
  terminal: Terminal,
): string[] {
  const listed = listedOf(seen, state, terminal)
  const at = Math.max(
    0,
    listed.findIndex(({ id }) => id === chosenOf(state, listed)?.id),
  )
  const room = Math.max(1, rows - 1)
  const first = Math.max(0, Math.min(at - Math.floor(room / 2), lines.length - room))
  const shown = lines.slice(first, first + room).map((line, place) => {
    const isChosen = first + place === at
    return isChosen ? terminal.chosen(`> ${line}`) : `  ${line}`
  })
  const filtered = state.filter === '' ? '' : `  (only with "${state.filter}")`
  const count = lines.length > room ? `  ${first + 1} to ${first + shown.length} of ${lines.length}` : ''
  return [terminal.faint(`  ${header}${count}${filtered}`), ...shown]
}

function latest(history: readonly HistoryEntry[], most: number, terminal: Terminal): string[] {
  const shown = history.slice(-most).toReversed()
  return shown.length === 0
    ? []
    : [terminal.faint('latest'), ...shown.map((entry) => entryText(entry, terminal))]
}

function entryText({ at, text, by }: HistoryEntry, terminal: Terminal): string {
  const when = terminal.faint(at === null ? '-'.padEnd(20) : timeText(new Date(at)))
  const who =
    by === null ? '' : terminal.faint(` (${by.who} on ${by.where}${by.why === null ? '' : `: ${by.why}`})`)
  return `${when} ${text}${who}`
}

function pageLines(seen: TopData, state: TopState, room: ScreenSize): string[] {
  const { terminal } = room
  const lines = longLines(seen, state, room)
  const { page, beyond } = scrollRange(seen, state, room)
  const scroll = Math.min(state.scroll, beyond)
  const first = state.view === 'log' ? Math.max(0, lines.length - page - scroll) : scroll
  const place =
    beyond === 0 ? '' : `, ${first + 1} to ${Math.min(lines.length, first + page)} of ${lines.length}`
  return [terminal.strong(`${titleOf(seen, state)}${place}`), '', ...lines.slice(first, first + page)]
}

function titleOf(seen: TopData, state: TopState): string {
  const name = chosenOf(state, seen.status.nodes)?.name ?? 'no machine'
  const titles: Readonly<Record<TopState['view'], string>> = {
    cluster: seen.status.cluster.network,
    machine: name,
    log: `log of ${name}`,
    problems: 'problems, and what is under way',
    history: 'history, the latest first',
    help: 'keys',
  }
  return titles[state.view]
}

function longLines(seen: TopData, state: TopState, room: ScreenSize): string[] {
  const { terminal, now } = room
  switch (state.view) {
    case 'cluster':
      return []
    case 'machine':
      return machineDetails(seen, state, now, terminal)
    case 'log':
      return seen.log.length === 0 ? ['no lines yet'] : [...seen.log]
    case 'problems': {
      const problems = problemsOf(seen, room)
      return withGaps([problems.length === 0 ? ['no problems'] : problems, workOf(seen, room)])
    }
    case 'history':
      return seen.history.toReversed().map((entry) => entryText(entry, terminal))
    case 'help':
      return table(
        ['', ''],
        KEY_HELP.map((line) => [...line]),
      ).slice(1)
  }
}

function machineDetails(seen: TopData, state: TopState, now: Date, terminal: Terminal): string[] {
  const node = chosenOf(state, seen.status.nodes)
  if (node === undefined) return ['no machines discovered']
  const { status, history } = seen
  const counted = seen.traffic.find(({ id }) => id === node.id)
  const member = status.distribution.members.find(({ name }) => name === node.name)
  const system = [node.os.version, node.os.slot === null ? null : `slot ${node.os.slot}`, node.os.digest]
  const items: (readonly [string, string | null])[] = [
    ['id', node.id],
    ['role', [node.role, nodeMarks(status, node, seen.isElsewhere)].filter((word) => word !== '').join(', ')],
    ['stage', stageText(node)],
    ['seen', seenWords(node, terminal)],
    ['path', pathText(node)],
    ['address', node.address],
    ['received', counted === undefined ? null : sizeText(counted.receivedBytes)],
    ['sent', counted === undefined ? null : sizeText(counted.sentBytes)],
    ['handshake', handshakeText(counted?.handshakeS ?? null, now)],
    ...usageOf(seen, node.id),
    ['system', system.filter((word) => word !== null).join(', ')],
    ['datastore', member === undefined ? null : memberText(member)],
    ...[status.rollout, status.beside].map((rollout) => ['rollout', stepText(rollout, node.name)] as const),
  ]
  const own = history.filter(({ node: id }) => id === node.id).toReversed()
  return [
    ...items.flatMap(([label, text]) => (text === null || text === '' ? [] : [`${label.padEnd(11)}${text}`])),
    ...(own.length === 0
      ? []
      : ['', terminal.faint('history'), ...own.map((entry) => entryText(entry, terminal))]),
  ]
}

function usageOf({ health }: TopData, id: string): [string, string][] {
  const machine = health?.machines.find((one) => one.id === id)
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
  const step = rollout?.nodes.find((one) => one.name === name)
  if (step === undefined) return null
  return [step.state, ...(step.detail === null ? [] : [step.detail])].join(': ')
}
