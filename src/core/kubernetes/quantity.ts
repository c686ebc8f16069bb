/** Parses Kubernetes quantities, such as 500m, 1.5Gi or 1e3. */

const UNITS = ['n', 'u', 'm', '', 'k', 'M', 'G', 'T', 'P', 'E']

/** Returns the quantity in its base unit, such as cores or bytes, or null if the text is no quantity. */
export function parseQuantity(text: string): number | null {
  const [, digits, unit = '', binary] = /^\+?([\d.]+(?:[eE][+-]?\d+)?)([numkKMGTPE]?)(i?)$/.exec(text) ?? []
  const exponent = UNITS.indexOf(unit.replace('K', 'k')) - UNITS.indexOf('')
  const value = Number(digits) * (binary ? 1_024 : 1_000) ** exponent
  return Number.isNaN(value) ? null : value
}
