/**
 * Completes a process' environment from /etc/default/muster and /etc/environment. A login shell gets only the second
 * file and a service only the first, so every muster process reads both.
 *
 * Where PAM or systemd would lose or garble a proxy or CA setting, muster warns and uses what the line says.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { decodeText } from '../files/text-encoding.ts'
import { OUTBOUND_NAMES, outboundVariables, type Variables } from '../outbound/settings.ts'
import type { Assignments } from './file-syntax.ts'
import {
  type EnvironmentFileFormat,
  LOGIN_FILE,
  parseIntendedSettings,
  SERVICE_FILE,
  type SettingFlaw,
} from './intended-settings.ts'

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
  /** The variables that PAM or systemd take from the file. */
  readonly systemAssignments: Assignments
  readonly outbound: Record<string, string>
  readonly locations: Map<string, SourceLocation>
  readonly warnings: HostProblem[]
}

export function readMachineEnvironment(env: Variables, root = '/'): MachineEnvironment {
  const serviceFile = readEnvironmentFile(SERVICE_FILE, root)
  const loginFile = readEnvironmentFile(LOGIN_FILE, root)
  const files = [serviceFile, loginFile]

  // A value that PAM or systemd copied from a file counts as that file's, so that a shell and the service agree.
  const isInherited = (name: string): boolean =>
    files.some(({ systemAssignments }) => systemAssignments.get(name) === env[name])

  const processVariables = Object.fromEntries(Object.entries(env).filter(([name]) => !isInherited(name)))
  const musterVariables = [...serviceFile.systemAssignments].filter(([name]) => name.startsWith('MUSTER_'))

  return {
    outbound: outboundVariables(processVariables, serviceFile.outbound, loginFile.outbound),
    service: { ...Object.fromEntries(musterVariables), ...env },
    warnings: [...serviceFile.warnings, ...loginFile.warnings],
    locationOf: (name) =>
      name in processVariables
        ? null
        : (serviceFile.locations.get(name) ?? loginFile.locations.get(name) ?? null),
  }
}

function readEnvironmentFile(format: EnvironmentFileFormat, root: string): EnvironmentFile {
  const path = join(root, format.path)
  const file: EnvironmentFile = {
    systemAssignments: new Map(),
    outbound: {},
    locations: new Map(),
    warnings: [],
  }

  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return file
    const message = `${path}: the file cannot be read (${errorCode(error)}), so its settings are not used`
    return { ...file, warnings: [ignoredSettingWarning(message, 'run muster as root, or repair the file')] }
  }

  const systemAssignments = format.parse(bytes.toString())
  const settings = parseIntendedSettings(decodeText(bytes).text ?? bytes.toString('latin1'), format)
  for (const { name, value, line, flaw } of settings) {
    const isAsWritten = systemAssignments.get(name)?.trim() === value
    const effectiveFlaw = flaw ?? (isAsWritten ? null : misreadFlaw(name, format.readerName))
    if (effectiveFlaw !== null) {
      file.warnings.push(
        ignoredSettingWarning(`${path}:${line}: ${effectiveFlaw.message}`, effectiveFlaw.hint),
      )
    }

    if (value === null) continue
    if (OUTBOUND_NAMES.includes(name)) file.outbound[name] = value
    file.locations.set(name, { file: path, line })
  }
  return { ...file, systemAssignments }
}

const ignoredSettingWarning = (message: string, hint: string): HostProblem => ({
  code: 'config.ignored',
  message,
  hint,
})

const misreadFlaw = (name: string, reader: string): SettingFlaw => ({
  message: OUTBOUND_NAMES.includes(name)
    ? `${reader} does not read ${name} as it is written, so other programs may not use the value that muster uses`
    : `${reader} and muster do not read ${name} as it is written`,
  hint: 'write NAME=VALUE alone on its line, close all quotes on the lines above, and save the file as plain UTF-8 with Unix line endings',
})
