/** Joins names for a message: `a, b, c, d, e and 4 more`. */

const LISTED_NAMES_MAX = 5

export const joinNames = (names: readonly string[]): string =>
  `${names.slice(0, LISTED_NAMES_MAX).join(', ')}${names.length > LISTED_NAMES_MAX ? ` and ${names.length - LISTED_NAMES_MAX} more` : ''}`
