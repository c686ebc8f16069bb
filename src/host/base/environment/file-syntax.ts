/** Parses environment files exactly as pam_env and systemd's `EnvironmentFile=` do. Neither expands variables. */

/** The variables of a file by name. A later assignment replaces an earlier one. */
export type Assignments = Map<string, string>

const NAME = /^\w+$/

/** PAM starts a comment at every `#`, also inside quotes. A backslash continues a line that has no comment. */
export function parseAsPam(text: string): Assignments {
  const assignments: Assignments = new Map()
  let start = ''
  for (const line of text.split('\n')) {
    if (/^[ \t]*(#|$)/.test(line)) continue
    const [code = '', comment] = line.replace(/^[ \t]+/, '').split('#', 2)
    const isContinued = comment === undefined && /\\[ \t]*$/.test(code)
    if (isContinued) {
      start += code.slice(0, code.lastIndexOf('\\'))
      continue
    }
    const [name = '', ...parts] = `${start}${code}`.replace(/^export /, '').split('=')
    start = ''
    if (!NAME.test(name)) continue
    if (parts.length === 0) assignments.delete(name)
    else assignments.set(name, withoutPamQuotes(parts.join('=')))
  }
  return assignments
}

/** PAM removes a quote only if it is the first or the last character. The two need not match. */
const withoutPamQuotes = (value: string): string =>
  /^["']/.test(value) ? value.slice(1).replace(/["']$/, '') : value

/** A quoted string may span lines. Without its closing quote, it extends to the end of the file. */
const QUOTED = /[ \t]*(?:'([^']*)'?|"((?:[^"\\]|\\[\s\S])*)"?)/y
const UNQUOTED = /[ \t]*((?:[^\\\r\n]|\\[\s\S])*)/y

/** systemd has no `export`, and knows only comments that take a whole line. */
export function parseAsSystemd(text: string): Assignments {
  const assignments: Assignments = new Map()
  const key = /^[ \t]*([^#;=\s][^=\r\n]*)=/gm
  for (let found = key.exec(text); found !== null; found = key.exec(text)) {
    const name = (found[1] ?? '').trimEnd()
    const { value, end } = systemdValue(text, key.lastIndex)
    if (NAME.test(name)) assignments.set(name, value)
    key.lastIndex = end
  }
  return assignments
}

/** A value is any number of quoted strings, followed by unquoted text in which quotes are ordinary characters. */
function systemdValue(text: string, start: number): { value: string; end: number } {
  let value = ''
  let end = start
  QUOTED.lastIndex = start
  for (let quoted = QUOTED.exec(text); quoted !== null; quoted = QUOTED.exec(text)) {
    const [, single, double = ''] = quoted
    value += single ?? double.replace(/\\(?:\n|(["\\`$]))/g, '$1')
    end = QUOTED.lastIndex
  }
  UNQUOTED.lastIndex = end
  const [whole = '', unquoted = ''] = UNQUOTED.exec(text) ?? []
  value += unquoted.trimEnd().replace(/\\(?:[\r\n]|(.)|$)/g, '$1')
  return { value, end: end + whole.length }
}
