/**
 * Decides whether the ledger has lost data. It is pure, and knows only what an owner could know: which rows the app
 * has acknowledged, which commands have succeeded, and which machines were destroyed.
 */

export type Row = string

export type LedgerEvent =
  /** The app has synced this row to its volume. */
  | { readonly kind: 'acknowledged'; readonly row: Row }
  /** The app has started on a copy with these rows, or the test has read them where Kubernetes says the volume is. */
  | { readonly kind: 'read'; readonly where: string; readonly rows: readonly Row[] }
  /** A command has reported that these rows are backed up. */
  | { readonly kind: 'saved'; readonly rows: readonly Row[] }
  /** A command has asked for older data, or the volume's machine was destroyed. Only `keeps` must survive that. */
  | { readonly kind: 'rewind-allowed'; readonly keeps: readonly Row[] }
  /** The app runs again after a step, so a rewind that has not happened is no longer allowed. */
  | { readonly kind: 'settled' }

export interface Ledger {
  /** The acknowledged rows that the volume must contain, oldest first. */
  readonly rows: readonly Row[]
  /** The rows of `rows` that the newest backup must contain. */
  readonly saved: readonly Row[]
  /** The rows that must survive the allowed rewind, or null if no rewind is allowed. */
  readonly rewindKeeps: readonly Row[] | null
  readonly violations: readonly string[]
}

export const EMPTY_LEDGER: Ledger = { rows: [], saved: [], rewindKeeps: null, violations: [] }

export function record(ledger: Ledger, event: LedgerEvent): Ledger {
  switch (event.kind) {
    case 'acknowledged':
      return { ...ledger, rows: [...ledger.rows, event.row] }
    case 'read':
      return judgeCopy(ledger, event.where, event.rows)
    case 'saved':
      return { ...ledger, saved: within(event.rows, ledger.rows) }
    case 'rewind-allowed':
      return { ...ledger, rewindKeeps: within(event.keeps, ledger.rewindKeeps ?? event.keeps) }
    case 'settled':
      return { ...ledger, rewindKeeps: null }
  }
}

/** A copy that lacks rows uses up the allowed rewind. Its own rows must then survive like any others. */
function judgeCopy(ledger: Ledger, where: string, found: readonly Row[]): Ledger {
  if (without(ledger.rows, found).length === 0) return ledger

  const violations = missingRows(where, ledger.rewindKeeps ?? ledger.rows, found)
  return {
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
