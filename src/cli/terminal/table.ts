/** Formats text tables. */

import { displayWidth, type Terminal } from './terminal.ts'

/** Aligns the cells in columns, and omits columns that are empty in every row. */
export function formatTable(header: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const isUsed = (column: number): boolean => rows.some((row) => (row[column] ?? '') !== '')
  const columns = [...header.keys()].filter(isUsed)

  const toCells = (row: readonly string[]): string[] => columns.map((column) => row[column] ?? '')
  const lines = [header, ...rows].map(toCells)
  const widths = columns.map((_, column) =>
    Math.max(...lines.map((cells) => displayWidth(cells[column] ?? ''))),
  )

  return lines.map((cells) =>
    cells
      .map((cell, column) => padCell(cell, widths[column] ?? 0))
      .join('  ')
      .trimEnd(),
  )
}

/** Formats a table for the terminal, with a dimmed header row. */
export function tableText(header: readonly string[], rows: readonly string[][], terminal: Terminal): string {
  const [headerLine = '', ...lines] = formatTable(header, rows)
  return [terminal.faint(headerLine), ...lines].join('\n')
}

const padCell = (cell: string, width: number): string =>
  cell + ' '.repeat(Math.max(0, width - displayWidth(cell)))
