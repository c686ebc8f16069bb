/** Defines the UI state of `muster top`, and how key presses change it. */
import type { StatusNode } from '../../core/status/status.ts'

/** `cluster` is the overview. The other views are scrollable detail pages. */
export type TopView = 'cluster' | 'machine' | 'log' | 'problems' | 'history' | 'help'

export interface TopState {
  readonly view: TopView
  /** The ID of the selected machine, or null to select the first machine. */
  readonly machine: string | null
  /** Only machines whose row contains this text are listed. */
  readonly filter: string
  readonly isTyping: boolean
  /** The scroll offset in lines from the top, or from the bottom in the log view. */
  readonly scroll: number
}

export const INITIAL_STATE: TopState = {
  view: 'cluster',
  machine: null,
  filter: '',
  isTyping: false,
  scroll: 0,
}

export interface ScrollRange {
  readonly listedNodes: readonly StatusNode[]
  readonly pageRows: number
  readonly maxScroll: number
}

/** A key name such as `up` or `return`, or a typed character. */
export type KeyName = string

export const KEY_HELP: readonly (readonly [keys: string, action: string])[] = [
  ['↑ ↓, j k, PgUp PgDn, g G', 'select a machine, or scroll'],
  ['Enter', 'show details of the selected machine'],
  ['l', 'follow the log of the selected machine'],
  ['p', 'show all problems and running operations'],
  ['h', 'show the history'],
  ['/', 'filter the machines by text, such as agent; Esc clears the filter'],
  ['Esc, ←', 'back'],
  ['?, F1', 'this help'],
  ['q, F10, Ctrl-C', 'quit'],
]

const MOVE_BY_KEY: Readonly<Record<KeyName, (page: number) => number>> = {
  up: () => -1,
  k: () => -1,
  down: () => 1,
  j: () => 1,
  pageup: (page) => -page,
  pagedown: (page) => page,
  ' ': (page) => page,
  home: () => Number.NEGATIVE_INFINITY,
  g: () => Number.NEGATIVE_INFINITY,
  end: () => Number.POSITIVE_INFINITY,
  G: () => Number.POSITIVE_INFINITY,
}

const VIEW_BY_KEY: Readonly<Record<KeyName, TopView>> = {
  return: 'machine',
  right: 'machine',
  l: 'log',
  p: 'problems',
  h: 'history',
  '?': 'help',
  f1: 'help',
}

const BACK_KEYS: readonly KeyName[] = ['escape', 'left', 'backspace']
const QUIT_KEYS: readonly KeyName[] = ['ctrl-c', 'f10', 'q']
const FILTER_LENGTH_MAX = 64

/** Returns the state after a key press, or null to quit. */
export function stateAfterKey(state: TopState, key: KeyName, range: ScrollRange): TopState | null {
  if (key === 'ctrl-c') return null
  if (state.isTyping) return editFilter(state, key)
  if (QUIT_KEYS.includes(key)) return null

  const move = MOVE_BY_KEY[key]?.(Math.max(1, range.pageRows - 1))
  if (move !== undefined) return moveBy(state, move, range)
  if (state.view === 'cluster' && key === '/') return { ...state, isTyping: true }
  if (BACK_KEYS.includes(key)) return goBack(state)

  const view = VIEW_BY_KEY[key]
  // Ignore a key that opens no view. Pressing a view's key a second time closes that view again.
  if (view === undefined) return state

  const nextState = { ...state, view: view === state.view ? 'cluster' : view, scroll: 0 }
  if (state.view !== 'cluster') return nextState
  // Remember the machine by ID, so that it stays selected when the list changes.
  const machine = findSelectedNode(state, range.listedNodes)?.id
  if (machine !== undefined) return { ...nextState, machine }
  return view === 'machine' || view === 'log' ? state : nextState
}

function editFilter(state: TopState, key: KeyName): TopState {
  if (key === 'return') return { ...state, isTyping: false }
  if (key === 'escape') return { ...state, isTyping: false, filter: '' }
  if (key === 'backspace') return { ...state, filter: [...state.filter].slice(0, -1).join('') }
  const isText = [...key].length === 1 && state.filter.length < FILTER_LENGTH_MAX
  return isText ? { ...state, filter: state.filter + key } : state
}

function goBack(state: TopState): TopState {
  if (state.view === 'log') return { ...state, view: 'machine', scroll: 0 }
  return state.view === 'cluster' ? { ...state, filter: '' } : { ...state, view: 'cluster', scroll: 0 }
}

function moveBy(state: TopState, offset: number, { listedNodes, maxScroll }: ScrollRange): TopState {
  if (state.view !== 'cluster') {
    const isFromEnd = state.view === 'log'
    return { ...state, scroll: clamp(state.scroll + (isFromEnd ? -offset : offset), maxScroll) }
  }

  const selectedIndex = listedNodes.findIndex(({ id }) => id === findSelectedNode(state, listedNodes)?.id)
  return { ...state, machine: listedNodes[clamp(selectedIndex + offset, listedNodes.length - 1)]?.id ?? null }
}

const clamp = (value: number, max: number): number => Math.max(0, Math.min(max, value))

/** Returns the selected machine, or the first machine if the selection is no longer listed. */
export const findSelectedNode = (
  { machine }: Pick<TopState, 'machine'>,
  listedNodes: readonly StatusNode[],
): StatusNode | undefined => listedNodes.find(({ id }) => id === machine) ?? listedNodes[0]
