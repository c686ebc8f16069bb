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
  readonly listed: readonly StatusNode[]
  readonly page: number
  readonly beyond: number
}

/** A key name such as `up` or `return`, or a typed character. */
export type KeyName = string

export const KEY_HELP: readonly (readonly [keys: string, does: string])[] = [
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

const MOVES: Readonly<Record<KeyName, (page: number) => number>> = {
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

const VIEWS: Readonly<Record<KeyName, TopView>> = {
  return: 'machine',
  right: 'machine',
  l: 'log',
  p: 'problems',
  h: 'history',
  '?': 'help',
  f1: 'help',
}

const BACK: readonly KeyName[] = ['escape', 'left', 'backspace']
const END: readonly KeyName[] = ['ctrl-c', 'f10', 'q']
const FILTER_MAX = 64

/** Returns the state after a key press, or null to quit. */
export function stateAfterKey(state: TopState, key: KeyName, around: ScrollRange): TopState | null {
  if (key === 'ctrl-c') return null
  if (state.isTyping) return typed(state, key)
  if (END.includes(key)) return null
  const move = MOVES[key]?.(Math.max(1, around.page - 1))
  if (move !== undefined) return moved(state, move, around)
  if (state.view === 'cluster' && key === '/') return { ...state, isTyping: true }
  if (BACK.includes(key)) return back(state)
  const view = VIEWS[key]
  // Ignore a key that opens no view. Pressing a view's key a second time closes that view again.
  if (view === undefined) return state
  const next = { ...state, view: view === state.view ? 'cluster' : view, scroll: 0 }
  if (state.view !== 'cluster') return next
  // Remember the machine by ID, so that it stays selected when the list changes.
  const machine = chosenOf(state, around.listed)?.id
  if (machine !== undefined) return { ...next, machine }
  return view === 'machine' || view === 'log' ? state : next
}

function typed(state: TopState, key: KeyName): TopState {
  if (key === 'return') return { ...state, isTyping: false }
  if (key === 'escape') return { ...state, isTyping: false, filter: '' }
  if (key === 'backspace') return { ...state, filter: [...state.filter].slice(0, -1).join('') }
  const isText = [...key].length === 1 && state.filter.length < FILTER_MAX
  return isText ? { ...state, filter: state.filter + key } : state
}

function back(state: TopState): TopState {
  if (state.view === 'log') return { ...state, view: 'machine', scroll: 0 }
  return state.view === 'cluster' ? { ...state, filter: '' } : { ...state, view: 'cluster', scroll: 0 }
}

function moved(state: TopState, by: number, { listed, beyond }: ScrollRange): TopState {
  if (state.view !== 'cluster') {
    const isFromEnd = state.view === 'log'
    return { ...state, scroll: within(state.scroll + (isFromEnd ? -by : by), beyond) }
  }
  const at = listed.findIndex(({ id }) => id === chosenOf(state, listed)?.id)
  return { ...state, machine: listed[within(at + by, listed.length - 1)]?.id ?? null }
}

const within = (value: number, last: number): number => Math.max(0, Math.min(last, value))

/** Returns the selected machine, or the first machine if the selection is no longer listed. */
export const chosenOf = (
  { machine }: Pick<TopState, 'machine'>,
  listed: readonly StatusNode[],
): StatusNode | undefined => listed.find(({ id }) => id === machine) ?? listed[0]
