/** Formats byte counts with decimal units. */

const UNITS = ['kB', 'MB', 'GB', 'TB'] as const

/** Formats a size, such as 940 B, 2.1 MB or 34 MB. */
export function sizeText(bytes: number): string {
  let size = bytes
  let unit = 'B'
  for (const largerUnit of UNITS) {
    if (size < 1_000) break
    size /= 1_000
    unit = largerUnit
  }
  return `${unit === 'B' || size >= 10 ? Math.round(size) : size.toFixed(1)} ${unit}`
}
