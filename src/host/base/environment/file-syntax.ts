/** Parses environment files exactly as pam_env and systemd's `EnvironmentFile=` do. Neither expands variables. */

/** The variables of a file by name. A later assignment replaces an earlier one. */
export type Assignments = Map<string, string>

const VARIABLE_NAME = /^\w+$/

/** PAM starts a comment at every `#`, also inside quotes. A backslash continues a line that has no comment. */
export function parseAsPam(text: string): Assignments {
  const assignments: Assignments = new Map()
  let continuedText = ''

  for (const line of text.split('\n')) {
    if (/^[ \t]*(#|$)/.test(line)) continue

    const [code = '', comment] = line.replace(/^[ \t]+/, '').split('#', 2)
    const isContinued = comment === undefined && /\\[ \t]*$/.test(code)
    if (isContinued) {
      continuedText += code.slice(0, code.lastIndexOf('\\'))
      continue
    }

    const [name = '', ...valueParts] = `${continuedText}${code}`.replace(/^export /, '').split('=')
    continuedText = ''
    if (!VARIABLE_NAME.test(name)) continue
    if (valueParts.length === 0) assignments.delete(name)
    else assignments.set(name, withoutPamQuotes(valueParts.join('=')))
  }

  return assignments
}

/** PAM removes a quote only if it is the first or the last character. The two need not match. */
const withoutPamQuotes = (value: string): string =>
  /^["']/.test(value) ? value.slice(1).replace(/["']$/, '') : value

/** A quoted string may span lines. Without its closing quote, it extends to the end of the file. */
const QUOTED_STRING = /[ \t]*(?:'([^']*)'?|"((?:[^"\\]|\\[\s\S])*)"?)/y
const UNQUOTED_TEXT = /[ \t]*((?:[^\\\r\n]|\\[\s\S])*)/y

/** systemd has no `export`, and knows only comments that take a whole line. */
export function parseAsSystemd(text: string): Assignments {
  const assignments: Assignments = new Map()
  const keyPattern = /^[ \t]*([^#;=\s][^=\r\n]*)=/gm

  for (let match = keyPattern.exec(text); match !== null; match = keyPattern.exec(text)) {
    const name = (match[1] ?? '').trimEnd()
    const { value, end } = parseSystemdValue(text, keyPattern.lastIndex)
    if (VARIABLE_NAME.test(name)) assignments.set(name, value)
    keyPattern.lastIndex = end
  }

  return assignments
}

/** A value is any number of quoted strings, followed by unquoted text in which quotes are ordinary characters. */
function parseSystemdValue(text: string, start: number): { value: string; end: number } {
  let value = ''
  let end = start

  QUOTED_STRING.lastIndex = start
  for (let quoted = QUOTED_STRING.exec(text); quoted !== null; quoted = QUOTED_STRING.exec(text)) {
    const [, singleQuoted, doubleQuoted = ''] = quoted
    value += singleQuoted ?? doubleQuoted.replace(/\\(?:\n|(["\\`$]))/g, '$1')
    end = QUOTED_STRING.lastIndex
  }

  UNQUOTED_TEXT.lastIndex = end
  const [matchedText = '', unquoted = ''] = UNQUOTED_TEXT.exec(text) ?? []
  value += unquoted.trimEnd().replace(/\\(?:[\r\n]|(.)|$)/g, '$1')
  return { value, end: end + matchedText.length }
}
