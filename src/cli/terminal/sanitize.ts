/**
 * Sanitizes text for a terminal. Names and messages from other machines may contain escape sequences, and errors may
 * quote tokens.
 */

import { stripVTControlCharacters } from 'node:util'
import { escapeControls, mapTexts, plainText } from '../../core/base/redact.ts'

export function sanitizeText(text: string): string {
  return plainText(stripVTControlCharacters(text.toWellFormed()))
}

export const sanitizeDeep = <T>(value: T): T => mapTexts(value, sanitizeText)

/** Formats JSON with non-ASCII control characters escaped too. An indent of 0 produces a single line. */
export const jsonText = (value: unknown, indent = 2): string =>
  JSON.stringify(value, null, indent).split('\n').map(escapeControls).join('\n')
