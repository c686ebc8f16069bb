/** Provides colours, wrapping and truncation for terminal output. */

import { stripVTControlCharacters, styleText } from 'node:util'
import type { Io, Output } from './io.ts'

type Style = (text: string) => string

export interface Terminal {
  readonly strong: Style
  readonly faint: Style
  readonly good: Style
  readonly warn: Style
  readonly bad: Style
  readonly selected: Style
  /** The width in columns. It is infinite if the output is not a terminal, so that scripts get unwrapped lines. */
  readonly width: number
}

const MIN_WIDTH = 40

/** Detects the width and colour support of an output. NO_COLOR disables colours (no-color.org). */
export function detectTerminal(output: Output, env: Io['env']): Terminal {
  const isTerminal = output.isTTY === true
  const useColours = isTerminal && (env.NO_COLOR ?? '') === '' && env.TERM !== 'dumb'

  const style =
    (format: Parameters<typeof styleText>[0]): Style =>
    (text) =>
      useColours && text !== '' ? styleText(format, text, { validateStream: false }) : text

  return {
    strong: style('bold'),
    faint: style('dim'),
    good: style('green'),
    warn: style('yellow'),
    bad: style('red'),
    selected: style('inverse'),
    width:
      isTerminal && output.columns !== undefined && output.columns > 0
        ? Math.max(MIN_WIDTH, output.columns)
        : Number.POSITIVE_INFINITY,
  }
}

export const displayWidth = (text: string): number => [...stripVTControlCharacters(text)].length

/** Truncates text to a width. All colour codes are kept, so that colours are still reset. */
export function truncateText(text: string, width: number): string {
  if (displayWidth(text) <= width) return text

  let remainingWidth = Math.max(0, width - 1)
  const parts = text.split(COLOUR_CODE_PATTERN).map((part, index) => {
    // The pattern has a capture group, so every odd part is a colour code.
    if (index % 2 === 1) return part
    const keptCharacters = [...part].slice(0, remainingWidth)
    remainingWidth -= keptCharacters.length
    return keptCharacters.join('')
  })
  return `${parts.join('')}…`
}

const COLOUR_CODE_PATTERN = /(\p{Cc}\[[\d;]*m)/u

/** Wraps `text` after `prefix`, and indents continuation lines by the width of the prefix. */
export function wrapText(prefix: string, text: string, width: number): string[] {
  const indent = ' '.repeat(displayWidth(prefix))
  const lines: string[] = []
  let line = prefix
  let isLineStart = true

  for (const word of text.split(' ')) {
    if (!isLineStart && displayWidth(line) + 1 + displayWidth(word) > width) {
      lines.push(line)
      line = indent
      isLineStart = true
    }
    line += isLineStart ? word : ` ${word}`
    isLineStart = false
  }
  return [...lines, line]
}

/** Rewraps paragraphs. Indented lines, such as examples, stay as they are. */
export const reflowText = (text: string, width: number): string =>
  text.replace(/^\S.*(?:\n\S.*)*/gm, (lines) => wrapText('', lines.replaceAll('\n', ' '), width).join('\n'))

/** The line width that fits on a machine's console. */
export const SCREEN_COLUMNS = 79
