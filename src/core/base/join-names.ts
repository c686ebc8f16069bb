/** Joins names for a message: `a, b, c, d, e and 4 more`. */
const NAMED_MAX = 5

export const joinNames = (names: readonly string[]): string =>
  `${names.slice(0, NAMED_MAX).join(', ')}${names.length > NAMED_MAX ? ` and ${names.length - NAMED_MAX} more` : ''}`
