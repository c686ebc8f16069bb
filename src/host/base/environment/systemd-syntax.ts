/**
 * Parses a file exactly as systemd's `EnvironmentFile=` does. muster's own variables select the state directory, so
 * every command must read them as the service does. `util.parseEnv` differs in `export`, comments and backslashes.
 */

const VARIABLE_NAME = /^\w+$/

/** A quoted string may span lines. Without its closing quote, it extends to the end of the file. */
const QUOTED_STRING = /[ \t]*(?:'([^']*)'?|"((?:[^"\\]|\\[\s\S])*)"?)/y
const UNQUOTED_TEXT = /[ \t]*((?:[^\\\r\n]|\\[\s\S])*)/y

/** systemd has no `export`, and knows only comments that take a whole line. */
export function parseAsSystemd(text: string): Map<string, string> {
  const assignments = new Map<string, string>()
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
