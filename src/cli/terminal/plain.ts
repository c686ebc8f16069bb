/**
 * Sanitizes text for a terminal. Names and messages from other machines may contain escape sequences, and errors may
 * quote tokens.
 */
import { stripVTControlCharacters } from 'node:util'
import { mapTexts, plainText } from '../../core/base/redact.ts'

export function plain(text: string): string {
  return plainText(stripVTControlCharacters(text.toWellFormed()))
}

export const plainly = <T>(value: T): T => mapTexts(value, plain)

/** Formats JSON with non-ASCII control characters escaped too. An indent of 0 produces a single line. */
export function jsonText(value: unknown, indent = 2): string {
  const escaped = (character: string): string =>
    character
      .split('')
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      .join('')
  return JSON.stringify(value, null, indent).replace(/(?!\n)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escaped)
}
