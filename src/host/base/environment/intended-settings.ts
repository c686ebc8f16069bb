/**
 * Reads what each line of an environment file is meant to say, even where PAM or systemd would read something else.
 * config/user-data/proxy-settings-script.ts follows the same rules, and a test compares the two.
 */
import type { Explanation } from '../../../core/base/problem.ts'
import { OUTBOUND_NAMES } from '../outbound/settings.ts'
import { type Assignments, parseAsPam, parseAsSystemd } from './file-syntax.ts'

export interface EnvironmentFileFormat {
  readonly path: string
  readonly readerName: string
  parse(text: string): Assignments
}

export const SERVICE_FILE: EnvironmentFileFormat = {
  path: 'etc/default/muster',
  readerName: 'systemd',
  parse: parseAsSystemd,
}
export const LOGIN_FILE: EnvironmentFileFormat = {
  path: 'etc/environment',
  readerName: 'PAM',
  parse: parseAsPam,
}

/** Why a line does not do what it seems to. It never quotes the value, which may contain a password. */
export type SettingFlaw = Explanation

interface Setting {
  readonly name: string
  /** Null if the line has no effect. */
  readonly value: string | null
  readonly line: number
  readonly flaw: SettingFlaw | null
}

const ASSIGNMENT = /^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*/
/** A proxy in another syntax, such as `https_proxy: URL`, `setenv https_proxy URL` or `A=… https_proxy=URL`. */
const STRAY_PROXY = /(?:^|[\s;])((?:https?|all)_proxy)(?:[ \t]*[=:][ \t]*\S|[ \t]+\S*[.:])/gi
/** This is not a valid URL, so connections fail instead of bypassing the proxy. */
const UNUSABLE_PROXY = 'unusable proxy'

/** Returns the last line for each variable that muster uses. */
export function parseIntendedSettings(text: string, format: EnvironmentFileFormat): Setting[] {
  const settings = new Map<string, Setting>()
  const straySettings: Setting[] = []
  const lines = text.split('\n')

  for (const [index, line] of lines.entries()) {
    const [assignmentPrefix = '', name = ''] = ASSIGNMENT.exec(line) ?? []
    const isUsed = OUTBOUND_NAMES.includes(name) || (format === SERVICE_FILE && name.startsWith('MUSTER_'))
    if (isUsed) {
      const valueText = withFollowingLines(lines, index).slice(assignmentPrefix.length)
      settings.set(name, { name, line: index + 1, ...readValue(name, valueText, format) })
    }

    const isOtherVariable = name !== '' && !/^[a-z]+_proxy$/i.test(name)
    if (!isOtherVariable) {
      straySettings.push(...findStrayProxies(isUsed ? line.slice(assignmentPrefix.length) : line, index + 1))
    }
  }

  const isSet = (name: string): boolean =>
    [name, name.toUpperCase()].some((spelling) => settings.get(spelling)?.value)

  return [
    ...settings.values(),
    ...straySettings.map((stray) => (isSet(stray.name) ? { ...stray, value: null } : stray)),
  ]
}

/** An open quote or a backslash may continue a value, but never into the next assignment. */
function withFollowingLines(lines: readonly string[], firstIndex: number): string {
  let end = firstIndex + 1
  while (end < lines.length && !ASSIGNMENT.test(lines[end] ?? '')) end++
  const code = lines.slice(firstIndex, end).filter((line) => !/^\s*(#|$)/.test(line))
  return code.join('\n').replace(/\\\s*$/, '')
}

function findStrayProxies(text: string, line: number): Setting[] {
  const code = text.replace(/(^\s*;|(^|\s)#).*/, '')
  return [...code.matchAll(STRAY_PROXY)].map(([, name = '']) => ({
    name: name.toLowerCase(),
    value: UNUSABLE_PROXY,
    line,
    flaw: {
      message: `this line does not set ${name.toLowerCase()}`,
      hint: `write ${name.toLowerCase()}=URL alone on its line`,
    },
  }))
}

function readValue(
  name: string,
  valueText: string,
  format: EnvironmentFileFormat,
): Pick<Setting, 'value' | 'flaw'> {
  const [firstLine = ''] = valueText.split('\n', 1)

  // PAM cuts `http://anna:4711#Rose@proxy` down to the valid URL of another host. The whole URL is refused later.
  const isProxy = /^(https?|all)_proxy$/i.test(name)
  if (format === LOGIN_FILE && isProxy && /^[^\s#]+#\S*@/.test(firstLine)) {
    const message = `PAM takes the # in ${name} for the start of a comment`
    return { value: firstLine, flaw: { message, hint: 'write a # in a password as %23' } }
  }

  // systemd would keep a comment after the value, and PAM a closing quote that is followed by a space.
  const code = valueText.replace(/[ \t]+(#.*)?$/gm, '')
  const value = format.parse(`VALUE=${code}`).get('VALUE')?.trim() ?? ''
  if (!TYPOGRAPHIC_CHARACTER.test(value)) return checkVariableReferences(name, value)

  const message = `${name} contains a typographic quotation mark or dash, or an invisible character`
  return { value, flaw: { message, hint: 'type the line again in a plain text editor' } }
}

const TYPOGRAPHIC_CHARACTER = /[\u00AB\u00AD\u00BB\u200B-\u201F\u2060]/

/** A `$` in a password is usually just a character. */
const VARIABLE_REFERENCE = /\$[{(]|\$\w[^@]*$|[/:]\$[A-Z_]+[:@]/

function checkVariableReferences(name: string, value: string): Pick<Setting, 'value' | 'flaw'> {
  const isList = name.toLowerCase() === 'no_proxy'
  const hasReference = isList ? value.includes('$') : VARIABLE_REFERENCE.test(value)
  if (!hasReference) return { value, flaw: null }

  const flaw = {
    message: `${name} refers to another variable, but variables are not expanded in this file`,
    hint: 'write the value itself, and a $ in a password as %24',
  }
  if (!isList) return { value, flaw }

  const hosts = value.split(/[\s,]+/).filter((entry) => entry !== '' && !entry.includes('$'))
  return { value: hosts.length === 0 ? null : hosts.join(), flaw }
}
