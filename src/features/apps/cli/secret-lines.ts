/**
 * Finds the secrets in a text of unknown format, such as a configuration file in a ConfigMap. A line that mentions a
 * secret is hidden, together with every following line that can belong to its value.
 */
import { REDACTED, redactSecrets } from '../../../core/base/redact.ts'

const SECRET_WORD =
  /secret|passw|passphrase|(?<!proxy_)pass(?![a-z])|pwd|psk|token|credential|auth(?!or(?!i[sz]))|keys?(?![a-z])|valuesContent/i
/** A field whose meaning another line gives, as `value` beside `name: DB_PASSWORD`. */
const GENERIC_FIELD = /(value|\bval|\bdefault|\bdata|\bcontent)["']?\s*[:=>]/i
const COMMENT = /^\s*(#|;|\/\/|<!--)/
const SECTION = /^\s*\[+[\w\s."'-]+\]+\s*$/
const LIST_ITEM = /^\s*- /
/** `NAME: VALUE` or `NAME=VALUE`, but not the padding at the end of Base64. */
const ASSIGNMENT = /^\s*(export )?["'$]?[\w.-]+["']?\s*(:(\s|["'{[\d]|$)|=[^=])/
/** `NAME VALUE`, as in the files of nginx and Redis. It captures the name. */
const DIRECTIVE = /^\s*([a-z][\w.-]*)\s+\S/i
/** The end of a line whose value, or the rest of it, is on the next line. */
const UNFINISHED = /([:=+\\]|<\/key>)\s*$/

export const mentionsSecret = (text: string): boolean => SECRET_WORD.test(text)

/** Returns the lines as they may be shown. */
export function redactLines(lines: readonly string[]): string[] {
  const hasSecret = lines.some(mentionsSecret)
  let hiddenBefore = 0
  return lines.map((line, index) => {
    const startsSecret = mentionsSecret(line) || (hasSecret && GENERIC_FIELD.test(line))
    if (startsSecret && hiddenBefore < lines.length) {
      const from = Math.max(hiddenBefore, closingLine(lines, index) + 1)
      hiddenBefore = firstUnrelatedLine(lines, index, from)
    }
    return index < hiddenBefore ? REDACTED : redactSecrets(line)
  })
}

/** Returns the index of the line that closes what the line at `start` opens, or `start` if it opens nothing. */
function closingLine(lines: readonly string[], start: number): number {
  const closer = closerOf(lines[start] ?? '')
  if (closer === null) return start
  let index = start + 1
  while (index < lines.length && !closer.test(lines[index] ?? '')) index += 1
  return index
}

/** Recognises the start of a PEM block, a here-document, a string, a bracket and an XML element. */
function closerOf(line: string): RegExp | null {
  if (line.includes('-----BEGIN') && !line.includes('-----END')) return /-----END/
  if (COMMENT.test(line)) return null
  const marker = /<<[-~]? ?["']?(\w+)/.exec(line)?.[1]
  if (marker !== undefined) return new RegExp(`^\\s*${marker}\\b`)
  const tripleQuotes = line.match(/"{3}|'{3}/g)
  if (tripleQuotes?.length === 1) return new RegExp(tripleQuotes[0])
  const unquoted = line.replace(/\\./g, '').replace(/"[^"]*"|'[^']*'|`[^`]*`/g, '')
  const quote = /["`]|(?<!\w)'/.exec(unquoted)?.[0]
  if (quote !== undefined) return new RegExp(`(?<!\\\\)${quote}`)
  const opensBracket = unquoted.split(/[[({]/).length > unquoted.split(/[\])}]/).length
  if (opensBracket) return new RegExp(`^\\s{0,${indentOf(line)}}[\\])}][,;\\s]*$`)
  const tag = /^\s*<([\w:-]+)/.exec(unquoted)?.[1]
  if (tag === undefined || unquoted.includes(`</${tag}`) || unquoted.includes('/>')) return null
  return new RegExp(`</${tag}`)
}

/** Returns the index of the first line, from `from` on, that cannot belong to the secret at `start`. */
function firstUnrelatedLine(lines: readonly string[], start: number, from: number): number {
  const endsSecret = endTestFor(lines[start] ?? '')
  for (let index = from; index < lines.length; index = closingLine(lines, index) + 1) {
    const line = lines[index] ?? ''
    const previous = lines[index - 1] ?? ''
    if (isBlank(line) || COMMENT.test(line) || UNFINISHED.test(previous)) continue
    if (endsSecret(line, previous)) return index
  }
  return lines.length
}

/**
 * A setting ends at the next setting, and a section at the next section. A comment covers the setting directly below it.
 * A line of any other syntax, such as SQL or the head of a table, covers the rest of its paragraph.
 */
function endTestFor(first: string): (line: string, previous: string) => boolean {
  if (SECTION.test(first)) return (line) => SECTION.test(line)
  const indent = indentOf(first)
  if (COMMENT.test(first)) return (line, previous) => !COMMENT.test(previous) && startsSetting(line, indent)
  if (isWholeSetting(first)) return (line) => startsSetting(line, indent)
  return (line, previous) => isBlank(previous) && startsSetting(line, indent)
}

function isWholeSetting(line: string): boolean {
  if (ASSIGNMENT.test(line) || LIST_ITEM.test(line) || /([;{=>]|-----)\s*$/.test(line)) return true
  return mentionsSecret(DIRECTIVE.exec(line)?.[1] ?? '')
}

/** Whether a line ends a setting with this indentation. Deeper lines, list items and bare words continue its value. */
function startsSetting(line: string, indent: number): boolean {
  if (indentOf(line) !== indent) return indentOf(line) < indent
  return ASSIGNMENT.test(line) || DIRECTIVE.test(line) || SECTION.test(line) || /^\s*</.test(line)
}

const indentOf = (line: string): number => line.search(/\S/)
const isBlank = (line: string): boolean => line.trim() === ''
