/** A measured figure, and how it is printed. */

export interface Figure {
  readonly name: string
  readonly unit: string
  readonly samples: readonly number[]
  /** Null for an informational figure. */
  readonly target: { readonly bound: 'below' | 'at-least'; readonly value: number } | null
}

export const figureOf = (name: string, unit: string, samples: readonly number[], below?: number): Figure => ({
  name,
  unit,
  samples,
  target: below === undefined ? null : { bound: 'below', value: below },
})

export const inSeconds = (name: string, samples: readonly number[], below?: number): Figure =>
  figureOf(name, 's', samples, below)

export interface Spread {
  readonly min: number
  readonly median: number
  readonly max: number
}

export function spread(samples: readonly number[]): Spread {
  const sorted = [...samples].sort((a, b) => a - b)
  const at = (index: number): number => sorted[index] ?? Number.NaN
  const middle = sorted.length / 2
  const median = sorted.length % 2 === 1 ? at(Math.floor(middle)) : (at(middle - 1) + at(middle)) / 2
  return { min: at(0), median, max: at(sorted.length - 1) }
}

/** Returns the median divided by the target. */
export function ratio(figure: Figure): number | null {
  if (figure.target === null || figure.samples.length === 0) return null
  return spread(figure.samples).median / figure.target.value
}

export function isMet(figure: Figure): boolean | null {
  const value = ratio(figure)
  if (value === null || figure.target === null) return null
  return figure.target.bound === 'below' ? value < 1 : value >= 1
}

/** Formats a figure as `name  min / median / max unit (runs)  target  ratio`. */
export function formatFigure(figure: Figure): string {
  const { min, median, max } = spread(figure.samples)
  const runs = `${figure.samples.length} sample${figure.samples.length === 1 ? '' : 's'}`
  const values = [min, median, max].map(plain).join(' / ')
  const line = `${figure.name.padEnd(52)} ${values} ${figure.unit} (${runs})`
  if (figure.target === null || figure.samples.length === 0) return line
  const bound = figure.target.bound === 'below' ? 'below' : 'at least'
  const verdict = isMet(figure) === true ? 'met' : 'MISSED'
  return `${line}; ${bound} ${plain(figure.target.value)}: ${verdict}, ratio ${plain(ratio(figure) ?? Number.NaN)}`
}

/** Rounds to three significant digits. */
function plain(value: number): string {
  if (!Number.isFinite(value)) return '-'
  if (Math.abs(value) >= 100) return value.toFixed(0)
  return Math.abs(value) >= 10 ? value.toFixed(1) : value.toFixed(2)
}
