/** Finds the secrets in a text of unknown format, such as a configuration file in a ConfigMap. */
import { REDACTED, redactSecrets } from '../../../core/base/redact.ts'

const SECRET_WORD =
  /secret|passw|passphrase|(?<!proxy_)pass(?![a-z])|pwd|psk|token|credential|auth|keys?(?![a-z])|valuesContent/i
/** Matches `NAME: VALUE` or `NAME=VALUE` with a plain word or a closed string as the value, which it captures. */
const ASSIGNMENT = /^["']?[\w.-]+["']? *[:=] *(\w[\w./+=@:-]*|"[^"]+"|'[^']+')[,;]?$/

export const mentionsSecret = (text: string): boolean => SECRET_WORD.test(text)

export const redactLine = (line: string): string => (mentionsSecret(line) ? REDACTED : redactSecrets(line))

/**
 * Whether every line that mentions a secret also contains all of it. Otherwise the secret can be on any other line, as
 * with `name: DB_PASSWORD` or a PEM key, and the whole text must be hidden.
 */
export function canRedactByLine(lines: readonly string[]): boolean {
  const indentOf = (line = ''): number => line.search(/\S/)
  return lines.every((line, index) => {
    if (!mentionsSecret(line)) return true
    const value = ASSIGNMENT.exec(line.trim())?.[1]
    let next = index + 1
    while (lines[next]?.trim() === '') next += 1
    const isContinued = indentOf(lines[next]) > indentOf(line)
    return value !== undefined && !mentionsSecret(value) && !isContinued
  })
}
