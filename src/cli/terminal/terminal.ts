import { stripVTControlCharacters, styleText } from 'node:util'
import type { Io, Output } from './io.ts'

type Style = (text: string) => string

export interface Terminal {
  readonly strong: Style
  readonly faint: Style
  readonly good: Style
  readonly warn: Style
  readonly bad: Style
  readonly chosen: Style
  /** Infinite for scripts, which get unwrapped lines. */
  readonly width: number
}

const NARROWEST = 40

/** No colours with NO_COLOR (no-color.org). */
export function terminalOf(output: Output, env: Io['env']): Terminal {
  const isTerminal = output.isTTY === true
  const coloured = isTerminal && (env.NO_COLOR ?? '') === '' && env.TERM !== 'dumb'
  const style =
    (format: Parameters<typeof styleText>[0]): Style =>
    (text) =>
      coloured && text !== '' ? styleText(format, text, { validateStream: false }) : text
  return {
    strong: style('bold'),
    faint: style('dim'),
    good: style('green'),
    warn: style('yellow'),
    bad: style('red'),
    chosen: style('inverse'),
    width:
      isTerminal && output.columns !== undefined && output.columns > 0
        ? Math.max(NARROWEST, output.columns)
        : Number.POSITIVE_INFINITY,
  }
}

export const widthOf = (text: string): number => [...stripVTControlCharacters(text)].length

/** Keeps colour codes, so that colours end. */
export function truncated(text: string, width: number): string {
  if (widthOf(text) <= width) return text
  let room = Math.max(0, width - 1)
  const parts = text.split(COLOUR).map((part, at) => {
    if (at % 2 === 1) return part
    const shown = [...part].slice(0, room)
    room -= shown.length
    return shown.join('')
  })
  return `${parts.join('')}…`
}

const COLOUR = /(\p{Cc}\[[\d;]*m)/u

/** Indents the following lines by the head's width. */
export function wrapped(head: string, text: string, width: number): string[] {
  const indent = ' '.repeat(widthOf(head))
  const lines: string[] = []
  let line = head
  let isFresh = true
  for (const word of text.split(' ')) {
    if (!isFresh && widthOf(line) + 1 + widthOf(word) > width) {
      lines.push(line)
      line = indent
      isFresh = true
    }
    line += isFresh ? word : ` ${word}`
    isFresh = false
  }
  return [...lines, line]
}

/** Rewraps paragraphs. Indented lines, such as examples, stay as they are. */
export const reflowed = (text: string, width: number): string =>
  text.replace(/^\S.*(?:\n\S.*)*/gm, (lines) => wrapped('', lines.replaceAll('\n', ' '), width).join('\n'))

/** What fits on a machine's own screen. */
export const SCREEN_COLUMNS = 79
