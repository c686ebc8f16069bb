/**
 * Makes text safe for a terminal: other machines' names and messages may have escape sequences, and errors
 * quote command lines with tokens.
 */
import { stripVTControlCharacters } from 'node:util'
import { mapTexts, plainText } from '../../core/base/redact.ts'

export function plain(text: string): string {
  return plainText(stripVTControlCharacters(text.toWellFormed()))
}

export const plainly = <T>(value: T): T => mapTexts(value, plain)

/** Also escapes control characters beyond ASCII. @param indent 0: one line */
export function jsonText(value: unknown, indent = 2): string {
  const escaped = (character: string): string =>
    character
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join('')
  return JSON.stringify(value, null, indent).replace(/(?!\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escaped)
}
