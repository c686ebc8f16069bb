/**
 * Decides whether the ledger has lost data. It is pure, and knows only what an owner could know: which rows the app
 * has acknowledged, which commands have succeeded, and which machines were destroyed.
 */

export type Row = string

export type LedgerEvent =
  /** The app has synced this row to its volume. */
  | { readonly kind: 'acknowledged'; readonly row: Row }
  /** The app has started on a copy with these rows, or the test has read them where Kubernetes says the volume is. */
  | {
      readonly kind: 'read'
      readonly where: string
      readonly rows: readonly Row[]
      readonly journal?: readonly Row[]
    }
  /** A command has reported that these rows are backed up. */
  | { readonly kind: 'saved'; readonly rows: readonly Row[] }
  /** A command has asked for older data, or the volume's machine was destroyed. Only `keeps` must survive that. */
  | { readonly kind: 'rewind-allowed'; readonly keeps: readonly Row[] }
  /** The volumes' machine has lost its power. A failover may lack these rows, which must then be set aside. */
  | { readonly kind: 'failover-allowed'; readonly mayLack: readonly Row[] }
  /** A machine's disk is lost, with any rows that were set aside on it. */
  | { readonly kind: 'disk-lost' }
  /** The app runs again after a step, so a rewind that has not happened is no longer allowed. */
  | { readonly kind: 'settled' }

export interface Ledger {
  /** The acknowledged rows that the volume must contain, oldest first. */
  readonly rows: readonly Row[]
  /** The rows of `rows` that the newest backup must contain. */
  readonly saved: readonly Row[]
  /** The rows that must survive the allowed rewind, or null if no rewind is allowed. */
  readonly rewindKeeps: readonly Row[] | null
  /** The rows that the allowed failover may lack. */
  readonly failoverMayLack: readonly Row[]
  /** The rows that a failover in this step has lacked, which a set-aside directory must contain. */
  readonly setAside: readonly Row[]
  readonly violations: readonly string[]
}

export const EMPTY_LEDGER: Ledger = {
  rows: [],
  saved: [],
  rewindKeeps: null,
  failoverMayLack: [],
  setAside: [],
  violations: [],
}

export function record(ledger: Ledger, event: LedgerEvent): Ledger {
  switch (event.kind) {
    case 'acknowledged':
      return { ...ledger, rows: [...ledger.rows, event.row] }
    case 'read':
      return judgeCopy(judgeJournal(ledger, event), event.where, event.rows)
    case 'saved':
      return { ...ledger, saved: within(event.rows, ledger.rows) }
    case 'rewind-allowed':
      return { ...ledger, rewindKeeps: within(event.keeps, ledger.rewindKeeps ?? event.keeps) }
    case 'failover-allowed':
      return { ...ledger, failoverMayLack: event.mayLack }
    case 'disk-lost':
      return {
        ...ledger,
        setAside: [],
        failoverMayLack: ledger.rewindKeeps === null ? ledger.failoverMayLack : [],
      }
    case 'settled':
      return { ...ledger, rewindKeeps: null, failoverMayLack: [], setAside: [] }
  }
}

/** Both volumes must be of one moment, at which the journal lacks at most the newest row. */
function judgeJournal(
  ledger: Ledger,
  { where, rows, journal }: Extract<LedgerEvent, { kind: 'read' }>,
): Ledger {
  if (journal === undefined) return ledger
  if (without(rows, journal).length <= 1 && without(journal, rows).length <= 1) return ledger

  const violation = `${where} is of two moments: it has ${rows.length} rows, and its journal has ${journal.length}`
  return { ...ledger, violations: [...ledger.violations, violation] }
}

/** A copy that lacks rows uses up the allowed rewind. Its own rows must then survive like any others. */
function judgeCopy(ledger: Ledger, where: string, found: readonly Row[]): Ledger {
  const lacking = without(ledger.rows, found)
  if (lacking.length === 0) return ledger

  if (without(lacking, ledger.failoverMayLack).length === 0) {
    return {
      ...ledger,
      rows: without(ledger.rows, lacking),
      saved: without(ledger.saved, lacking),
      rewindKeeps: ledger.rewindKeeps && without(ledger.rewindKeeps, lacking),
      failoverMayLack: [],
      setAside: [...ledger.setAside, ...lacking],
    }
  }

  const violations = missingRows(where, ledger.rewindKeeps ?? ledger.rows, found)
  return {
    ...ledger,
    rows: within([...new Set([...(ledger.rewindKeeps ?? []), ...ledger.rows])], found),
    saved: within(ledger.saved, found),
    rewindKeeps: null,
    violations: [...ledger.violations, ...violations],
  }
}

/** Returns a violation if a copy lacks any of the required rows. */
export function missingRows(where: string, required: readonly Row[], found: readonly Row[]): string[] {
  const lost = without(required, found)
  if (lost.length === 0) return []
  const what = found.length === 0 ? 'is empty' : 'is outdated'
  return [
    `${where} ${what}: it lacks ${lost.length} of ${required.length} rows, from ${lost[0]} to ${lost.at(-1)}`,
  ]
}

/** Retention never prunes this many of the newest backups (docs/volumes-in-detail.md). */
const RETAINED = 5

/** Returns the backups, by their times, that retention must keep. */
export const retained = (backups: readonly number[]): number[] =>
  [...new Set(backups)].sort((a, b) => b - a).slice(0, RETAINED)

/** Returns a violation for each backup that was listed before, and has gone although retention keeps it. */
export const missingHistory = (listedBefore: readonly number[], listed: readonly number[]): string[] =>
  without(retained([...listedBefore, ...listed]), listed).map(
    (at) => `the backup of ${timeText(at)} has gone`,
  )

/** Returns a violation if the status calls the volume saved at a time for which no backup is listed. */
export const falseStatus = (savedAt: number | null, listed: readonly number[]): string[] =>
  savedAt === null || listed.includes(savedAt)
    ? []
    : [`the status says that the volume was saved at ${timeText(savedAt)}, but no such backup exists`]

export const timeText = (at: number): string => new Date(at).toISOString()

function within<T>(items: readonly T[], others: readonly T[]): T[] {
  const set = new Set(others)
  return items.filter((item) => set.has(item))
}

function without<T>(items: readonly T[], others: readonly T[]): T[] {
  const set = new Set(others)
  return items.filter((item) => !set.has(item))
}
