/**
 * Sanitizes text for people, in a terminal or in an alert. Names and messages from other machines may contain escape
 * sequences, and errors may quote tokens.
 */

import { stripVTControlCharacters } from 'node:util'
import { mapTexts, plainText } from '../../core/base/redact.ts'

export function sanitizeText(text: string): string {
  return plainText(stripVTControlCharacters(text.toWellFormed()))
}

export const sanitizeDeep = <T>(value: T): T => mapTexts(value, sanitizeText)
