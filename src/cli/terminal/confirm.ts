/** Prompts for confirmation before irreversible operations. */
import { Readable } from 'node:stream'
import { CliError, UsageError } from '../framework/errors.ts'
import type { Io } from './io.ts'
import { sanitizeText } from './sanitize.ts'
import { readLine } from './stdin.ts'

export function requireTerminalOrYes({ stdin }: Io): void {
  if (stdin.isTTY === true) return
  throw new UsageError(
    'this command requires confirmation, but there is no terminal to prompt on',
    'add --yes to skip the confirmation',
  )
}

export async function confirm(question: string, io: Io): Promise<void> {
  if (isYes(await promptUser(`${question}\nContinue? [y/N]`, io))) return
  throw declinedError()
}

export const isYes = (answer: string): boolean => /^y(es)?$/i.test(answer)

export const declinedError = (): CliError =>
  new CliError(
    'MUSTER_E_DECLINED',
    'nothing was changed',
    'to confirm the operation, answer y at the prompt or add --yes',
  )

export async function promptUser(question: string, { stdin, stderr, labelPrompt }: Io): Promise<string> {
  const text = (await labelPrompt?.(question)) ?? question
  const lines = text.split('\n').map((line) => `${/^ */.exec(line)?.[0]}${sanitizeText(line.trimStart())}`)
  stderr.write(`${lines.join('\n')} `)

  // Keep a terminal open for a further prompt.
  const shouldKeepOpen = stdin.isTTY === true && stdin instanceof Readable
  return (await readLine(shouldKeepOpen ? stdin.iterator({ destroyOnReturn: false }) : stdin)).trim()
}
