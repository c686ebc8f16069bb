/** Reads standard input, with a size limit. */

import { UsageError } from '../framework/errors.ts'
import type { Input } from './io.ts'

const INPUT_LENGTH_MAX = 64 * 1024

export async function readAll(input: Input): Promise<string> {
  const decoder = new TextDecoder()
  let text = ''
  for await (const chunk of input) {
    text += typeof chunk === 'string' ? chunk : decoder.decode(chunk, { stream: true })
    if (text.length > INPUT_LENGTH_MAX) throw tooLongError()
  }
  return text
}

/** Returns the first matching line without waiting for EOF, or an empty string if no line matches. */
export async function readLine(input: Input, isMatch = (_line: string): boolean => true): Promise<string> {
  const decoder = new TextDecoder()
  let text = ''
  for await (const chunk of input) {
    text += typeof chunk === 'string' ? chunk : decoder.decode(chunk, { stream: true })
    if (text.length > INPUT_LENGTH_MAX) throw tooLongError()
    const matchingLine = text.split('\n').slice(0, -1).find(isMatch)
    if (matchingLine !== undefined) return matchingLine
  }
  return text.split('\n').find(isMatch) ?? ''
}

const tooLongError = (): UsageError =>
  new UsageError(
    `the standard input is longer than ${INPUT_LENGTH_MAX} characters`,
    'check that you are piping the correct file into the command',
  )
