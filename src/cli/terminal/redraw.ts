/** Redraws the terminal line by line, to avoid flicker. */

export const CLEAR_SCREEN = '\x1b[2J'
const CURSOR_HOME = '\x1b[H'
const CLEAR_TO_END_OF_LINE = '\x1b[K'
const CLEAR_BELOW = '\x1b[J'
/** The escape sequences that disable and enable line wrapping. */
const NO_WRAP = '\x1b[?7l'
const WRAP = '\x1b[?7h'

/**
 * Returns the output that redraws the screen. Each row is cleared before it is written, because clearing afterwards
 * would erase the last character of a full-width line.
 */
export const redrawSequence = (lines: readonly string[]): string =>
  `${CURSOR_HOME}${NO_WRAP}${lines.map((line) => `${CLEAR_TO_END_OF_LINE}${line}`).join('\n')}${WRAP}${CLEAR_BELOW}`
