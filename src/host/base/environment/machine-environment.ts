/**
 * Completes a process' environment from /etc/default/muster and /etc/environment. A login shell gets only the second
 * file and a service only the first, so every muster process reads both.
 *
 * A proxy or CA setting counts only as a plain assignment. Any other line about one causes a warning.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseEnv } from 'node:util'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { decodeInstalledFile } from '../files/text-encoding.ts'
import { OUTBOUND_NAMES, outboundVariables, type Variables } from '../outbound/settings.ts'
import { COMMENT, PLAIN_ASSIGNMENT, PROXY_MENTION, UNRELATED_ASSIGNMENT } from './setting-lines.ts'
import { parseAsSystemd } from './systemd-syntax.ts'

/** This is not a valid URL, so connections fail instead of bypassing the proxy. */
const UNUSABLE_PROXY = 'unusable proxy'

interface SourceLocation {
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
  locationOf(name: string): SourceLocation | null
}

interface EnvironmentFile {
  readonly path: string
  readonly bytes: Buffer
  /** The last assignment to each variable, even if its line is not plain. */
  readonly assignments: Map<string, { readonly value: string; readonly line: number }>
  readonly outbound: Record<string, string>
  readonly warnings: readonly HostProblem[]
}

export function readMachineEnvironment(env: Variables, root = '/'): MachineEnvironment {
  const serviceFile = readEnvironmentFile(join(root, 'etc/default/muster'))
  const loginFile = readEnvironmentFile(join(root, 'etc/environment'))
  const files = [serviceFile, loginFile]

  // A value that PAM or systemd copied from a file counts as that file's, so that a shell and the service agree.
  const isInherited = (name: string): boolean =>
    files.some(({ assignments }) => isSameValue(assignments.get(name)?.value, env[name]))
  const processVariables = Object.fromEntries(Object.entries(env).filter(([name]) => !isInherited(name)))

  const serviceVariables = parseAsSystemd(serviceFile.bytes.toString())
  const musterVariables = [...serviceVariables].filter(([name]) => name.startsWith('MUSTER_'))

  return {
    outbound: outboundVariables(processVariables, serviceFile.outbound, loginFile.outbound),
    service: { ...Object.fromEntries(musterVariables), ...env },
    warnings: [
      ...serviceFile.warnings,
      ...misreadWarnings(serviceFile, serviceVariables),
      ...loginFile.warnings,
    ],
    locationOf(name: string): SourceLocation | null {
      if (name in processVariables) return null

      for (const { path, assignments } of files) {
        const line = assignments.get(name)?.line
        if (line !== undefined) return { file: path, line }
      }
      return null
    },
  }
}

/** Ignores quotes and comments, of which PAM and systemd each leave different parts in a value. */
function isSameValue(written: string | undefined, inherited: string | undefined): boolean {
  const bare = (value: string): string => value.replace(/["']|[#\n].*/gs, '').trim()
  return written !== undefined && inherited !== undefined && bare(written) === bare(inherited)
}

function readEnvironmentFile(path: string): EnvironmentFile {
  try {
    return parseEnvironmentFile(path, readFileSync(path))
  } catch (error) {
    const emptyFile = parseEnvironmentFile(path, Buffer.alloc(0))
    if (errorCode(error) === 'ENOENT') return emptyFile

    const message = `${path}: the file cannot be read (${errorCode(error)}), so its settings are not used`
    return { ...emptyFile, warnings: [ignoredWarning(message, 'run muster as root, or repair the file')] }
  }
}

function parseEnvironmentFile(path: string, bytes: Buffer): EnvironmentFile {
  const assignments: EnvironmentFile['assignments'] = new Map()
  const outbound: Record<string, string> = {}
  const unusableProxies: Record<string, string> = {}
  const warnings: HostProblem[] = []

  // A comment in another encoding does not make the settings unreadable.
  const text = decodeInstalledFile(bytes).text ?? bytes.toString('latin1')
  // Each line is parsed alone, so that an open quote cannot swallow the next one.
  for (const [index, line] of text.split(/\r?\n/).entries()) {
    const code = line.replace(COMMENT, '').replace(/^\s*export\s+/, '')
    const [name = '', value = ''] = Object.entries(parseEnv(code))[0] ?? []
    assignments.set(name, { value, line: index + 1 })
    if (UNRELATED_ASSIGNMENT.test(code)) continue

    const isUsed = OUTBOUND_NAMES.includes(name)
    if (isUsed && PLAIN_ASSIGNMENT.test(code)) {
      outbound[name] = value.trim()
      continue
    }

    const proxyNames = [...code.matchAll(PROXY_MENTION)].map(([, proxyName = '']) => proxyName)
    for (const proxyName of proxyNames) {
      delete outbound[proxyName]
      unusableProxies[proxyName.toUpperCase()] = UNUSABLE_PROXY
    }

    const unreadName = isUsed ? name : proxyNames[0]
    if (unreadName !== undefined) warnings.push(unreadLineWarning(`${path}:${index + 1}`, unreadName))
  }

  return { path, bytes, assignments, outbound: { ...unusableProxies, ...outbound }, warnings }
}

/** Reports each of muster's own variables for which systemd reads something other than the line seems to say. */
function misreadWarnings(
  { path, assignments }: EnvironmentFile,
  serviceVariables: ReadonlyMap<string, string>,
): HostProblem[] {
  return [...assignments]
    .filter(([name, { value }]) => name.startsWith('MUSTER_') && serviceVariables.get(name) !== value)
    .map(([name, { line }]) =>
      ignoredWarning(
        `${path}:${line}: systemd and muster do not read ${name} as it is written`,
        'write NAME=VALUE alone on its line, close all quotes on the lines above, and save the file as plain UTF-8',
      ),
    )
}

/** The warning never quotes the value, which may contain a password. */
const unreadLineWarning = (location: string, name: string): HostProblem =>
  ignoredWarning(
    `${location}: muster cannot read ${name} from this line`,
    'write one NAME=VALUE on one line, with plain quotes or none, and without a $VARIABLE or a backslash; in a password, write # as %23, $ as %24 and \\ as %5C',
  )

const ignoredWarning = (message: string, hint: string): HostProblem => ({
  code: 'config.ignored',
  message,
  hint,
})
