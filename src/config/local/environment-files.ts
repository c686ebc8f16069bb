/**
 * Completes a process' environment from /etc/default/muster and /etc/environment. A login shell gets only the second
 * file and a service only the first, so every muster process reads both.
 *
 * Where PAM or systemd would lose or garble a proxy or CA setting, muster warns and uses what the line says. The install
 * script in user-data/install-script.ts follows the same rules, and a test compares the two.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { OUTBOUND_NAMES, outboundVariables, type Variables } from '../../host/base/outbound/settings.ts'
import { lookalike } from '../reading/pasted-text.ts'
import { type Assignments, parseAsPam, parseAsSystemd } from './environment-syntax.ts'

interface Place {
  readonly file: string
  readonly line: number
}

export interface MachineEnvironment {
  /** The proxy and CA variables. */
  readonly outbound: Record<string, string>
  /** The process' variables, and those of muster's own variables that only /etc/default/muster sets. */
  readonly service: Variables
  readonly warnings: readonly HostProblem[]
  /** Returns where a variable's value comes from, or null if only the process' environment has it. */
  placeOf(name: string): Place | null
}

interface FileFormat {
  readonly path: string
  readonly reader: string
  parse(text: string): Assignments
}

const SERVICE_FILE: FileFormat = { path: 'etc/default/muster', reader: 'systemd', parse: parseAsSystemd }
const LOGIN_FILE: FileFormat = { path: 'etc/environment', reader: 'PAM', parse: parseAsPam }

interface EnvironmentFile {
  /** The variables that PAM or systemd take from the file. */
  readonly exact: Assignments
  readonly outbound: Record<string, string>
  readonly places: Map<string, Place>
  readonly warnings: HostProblem[]
}

export function machineEnvironment(env: Variables, root = '/'): MachineEnvironment {
  const service = readEnvironmentFile(SERVICE_FILE, root)
  const login = readEnvironmentFile(LOGIN_FILE, root)
  const files = [service, login]
  // A value that PAM or systemd copied from a file counts as that file's, so that a shell and the service agree.
  const isInherited = (name: string): boolean => files.some(({ exact }) => exact.get(name) === env[name])
  const own = Object.fromEntries(Object.entries(env).filter(([name]) => !isInherited(name)))
  const ofMuster = [...service.exact].filter(([name]) => name.startsWith('MUSTER_'))
  return {
    outbound: outboundVariables(own, service.outbound, login.outbound),
    service: { ...Object.fromEntries(ofMuster), ...env },
    warnings: [...service.warnings, ...login.warnings],
    placeOf: (name) => (name in own ? null : (service.places.get(name) ?? login.places.get(name) ?? null)),
  }
}

function readEnvironmentFile(format: FileFormat, root: string): EnvironmentFile {
  const path = join(root, format.path)
  const file: EnvironmentFile = { exact: new Map(), outbound: {}, places: new Map(), warnings: [] }
  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return file
    const message = `${path}: the file cannot be read (${errorCode(error)}), so its settings are not used`
    return { ...file, warnings: [warning(message, 'run muster as root, or repair the file')] }
  }
  const exact = format.parse(bytes.toString())
  const settings = settingsIn(decodeText(bytes).text ?? bytes.toString('latin1'), format)
  for (const { name, value, line, flaw } of settings) {
    const isAsWritten = exact.get(name)?.trim() === value
    const found = flaw ?? (isAsWritten ? null : misread(name, format.reader))
    if (found !== null) file.warnings.push(warning(`${path}:${line}: ${found.message}`, found.hint))
    if (value === null) continue
    if (OUTBOUND_NAMES.includes(name)) file.outbound[name] = value
    file.places.set(name, { file: path, line })
  }
  return { ...file, exact }
}

const warning = (message: string, hint: string): HostProblem => ({
  code: 'config.ignored',
  severity: 'warning',
  message,
  hint,
})

/** Why a line does not do what it seems to. It never quotes the value, which may contain a password. */
interface Flaw {
  readonly message: string
  readonly hint: string
}

const misread = (name: string, reader: string): Flaw => ({
  message: OUTBOUND_NAMES.includes(name)
    ? `${reader} does not read ${name} as it is written, so other programs may not use the value that muster uses`
    : `${reader} and muster do not read ${name} as it is written`,
  hint: 'write NAME=VALUE alone on its line, close all quotes on the lines above, and save the file as plain UTF-8 with Unix line endings',
})

interface Setting {
  readonly name: string
  /** Null if the line has no effect. */
  readonly value: string | null
  readonly line: number
  readonly flaw: Flaw | null
}

const ASSIGNMENT = /^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*/
/** A proxy that is set in another syntax, such as `https_proxy: URL`, `setenv https_proxy URL` or `A=… https_proxy=URL`. */
const STRAY_PROXY = /(?:^|[\s;])((?:https?|all)_proxy)(?:[ \t]*[=:][ \t]*\S|[ \t]+\S*[.:])/gi
/** This is not a valid URL, so connections fail instead of bypassing the proxy. */
const UNUSABLE_PROXY = 'unusable proxy'

/** Returns the last line for each variable that muster uses. */
function settingsIn(text: string, format: FileFormat): Setting[] {
  const settings = new Map<string, Setting>()
  const strays: Setting[] = []
  const lines = text.split('\n')
  for (const [index, line] of lines.entries()) {
    const [start = '', name = ''] = ASSIGNMENT.exec(line) ?? []
    const isUsed = OUTBOUND_NAMES.includes(name) || (format === SERVICE_FILE && name.startsWith('MUSTER_'))
    if (isUsed) {
      const written = withFollowingLines(lines, index).slice(start.length)
      settings.set(name, { name, line: index + 1, ...readValue(name, written, format) })
    }
    const isOtherVariable = name !== '' && !/^[a-z]+_proxy$/i.test(name)
    if (!isOtherVariable) strays.push(...strayProxies(isUsed ? line.slice(start.length) : line, index + 1))
  }
  const isSet = (name: string): boolean =>
    [name, name.toUpperCase()].some((spelling) => settings.get(spelling)?.value)
  return [
    ...settings.values(),
    ...strays.map((stray) => (isSet(stray.name) ? { ...stray, value: null } : stray)),
  ]
}

/** An open quote or a backslash may continue a value, but never into the next assignment. */
function withFollowingLines(lines: readonly string[], first: number): string {
  let end = first + 1
  while (end < lines.length && !ASSIGNMENT.test(lines[end] ?? '')) end++
  const code = lines.slice(first, end).filter((line) => !/^\s*(#|$)/.test(line))
  return code.join('\n').replace(/\\\s*$/, '')
}

function strayProxies(text: string, line: number): Setting[] {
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

function readValue(name: string, written: string, format: FileFormat): Pick<Setting, 'value' | 'flaw'> {
  const [firstLine = ''] = written.split('\n', 1)
  // PAM cuts `http://anna:4711#Rose@proxy` down to the valid URL of another host. The whole URL is refused later.
  const isProxy = /^(https?|all)_proxy$/i.test(name)
  if (format === LOGIN_FILE && isProxy && /^[^\s#]+#\S*@/.test(firstLine)) {
    const message = `PAM takes the # in ${name} for the start of a comment`
    return { value: firstLine, flaw: { message, hint: 'write a # in a password as %23' } }
  }
  // systemd would keep a comment after the value, and PAM a closing quote that is followed by a space.
  const code = written.replace(/[ \t]+(#.*)?$/gm, '')
  const value = format.parse(`VALUE=${code}`).get('VALUE')?.trim() ?? ''
  const mistyped = lookalike(value)
  if (mistyped !== null) return { value, flaw: { message: `${name} has a wrong character`, hint: mistyped } }
  return withoutReferences(name, value)
}

/** A `$` in a password is usually just a character. */
const REFERENCE = /\$[{(]|\$\w[^@]*$|[/:]\$[A-Z_]+[:@]/

function withoutReferences(name: string, value: string): Pick<Setting, 'value' | 'flaw'> {
  const isList = name.toLowerCase() === 'no_proxy'
  const hasReference = isList ? value.includes('$') : REFERENCE.test(value)
  if (!hasReference) return { value, flaw: null }
  const flaw = {
    message: `${name} refers to another variable, but variables are not expanded in this file`,
    hint: 'write the value itself, and a $ in a password as %24',
  }
  if (!isList) return { value, flaw }
  const hosts = value.split(/[\s,]+/).filter((entry) => entry !== '' && !entry.includes('$'))
  return { value: hosts.length === 0 ? null : hosts.join(), flaw }
}
