/**
 * Reads the k3s arguments and environment from the Kairos blocks. Flags that muster manages are converted to muster
 * settings, or dropped with a warning.
 */
import {
  firstReservedVariable,
  parseFlags,
  RESERVED_NAMES,
  reservedReason,
} from '../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { argumentError, variableError } from '../cluster/argument-checks.ts'
import { describeValue } from '../config-error.ts'
import { externalDbError } from '../local/addresses.ts'
import { containsToken } from '../reading/secrecy.ts'
import { splitShellWords } from '../reading/shell-words.ts'
import type { KairosArguments, KairosEntry, KairosK3s, Warn } from './types.ts'

const isScalar = (value: unknown): value is string | number | boolean =>
  typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean'

/** Splits a Kairos `args` list into shell words. One item can hold several, because Kairos joins items with spaces. */
const splitArguments = (value: readonly unknown[]): string[] | null => {
  const args = value.map((item) => splitShellWords(String(item)))
  return args.every((item) => item !== null) ? args.flat() : null
}

/** Picks the k3s server's or the k3s agent's arguments from a Kairos configuration. Returns null if they are unused. */
type RoleSelector = (k3s: KairosK3s) => KairosArguments | null

export const kairosArgumentsEntry = (
  key: string,
  musterKey: string,
  selectRole: RoleSelector,
): KairosEntry => ({
  key,
  musterKey,
  isInactive: ({ k3s }) => selectRole(k3s) === null,
  validate: (value) => {
    if (!Array.isArray(value) || !value.every(isScalar)) {
      return `must be a list of arguments, not ${describeValue(value)}`
    }

    const args = splitArguments(value)
    if (args === null) return 'has an unclosed quote'
    if (args.some((arg) => containsToken(arg))) return 'contains a network token'

    const datastore = splitReservedFlags(args).reservedFlags.find(
      ({ name }) => name === 'datastore-endpoint',
    )?.value
    return (
      args.map(argumentError).find((error) => error !== null) ??
      (datastore ? externalDbError(datastore) : null)
    )
  },
  apply: (value, { k3s }, warn) => {
    const args = Array.isArray(value) ? (splitArguments(value) ?? []) : []
    const { userArgs, reservedFlags } = splitReservedFlags(args)
    const target = selectRole(k3s)
    if (target === null || args.length === 0) return

    if (userArgs.length > 0) target.args = userArgs
    for (const flag of reservedFlags) applyReservedFlag(flag, key, k3s, warn)
  },
})

interface ReservedFlag {
  readonly name: string
  readonly value: string | null
  readonly why: string
}

/**
 * Separates the k3s flags that muster manages from the other flags. Flags with an empty value are dropped, because they
 * are usually placeholders copied from the example in the Kairos documentation.
 */
function splitReservedFlags(args: readonly string[]): {
  readonly userArgs: string[]
  readonly reservedFlags: ReservedFlag[]
} {
  const userArgs: string[] = []
  const reservedFlags: ReservedFlag[] = []

  for (let index = 0; index < args.length; index++) {
    const arg = args[index] ?? ''
    const isFlag = /^--?[A-Za-z][A-Za-z0-9-]*(=|$)/.test(arg)
    const [flag] = isFlag ? parseFlags(args.slice(index, index + 2), RESERVED_NAMES.k3s.shortFlags) : []
    const reason = flag === undefined ? null : reservedReason('k3s', flag.name)
    if (flag === undefined || (reason === null && flag.value !== '')) {
      userArgs.push(arg)
      continue
    }

    if (reason !== null && flag.value !== '') reservedFlags.push({ ...flag, why: reason })
    // The next word is the flag's value.
    if (flag.value !== null && !arg.includes('=')) index++
  }
  return { userArgs, reservedFlags }
}

/** Maps flannel backends to muster's setting. WireGuard becomes vxlan, because the mesh is already encrypted. */
const FLANNEL_BACKENDS: Readonly<Record<string, KubernetesSettings['flannel']>> = {
  vxlan: 'vxlan',
  'host-gw': 'host-gw',
  none: 'none',
  'wireguard-native': 'vxlan',
  wireguard: 'vxlan',
}

function applyReservedFlag(
  { name, why: reason, value }: ReservedFlag,
  key: string,
  k3s: KairosK3s,
  warn: Warn,
): void {
  const flannel = name === 'flannel-backend' ? FLANNEL_BACKENDS[value ?? ''] : undefined
  if (flannel !== undefined) k3s.flannel = flannel
  else if (name === 'embedded-registry') k3s.registry ??= value !== 'false'
  else if (name === 'data-dir' && value?.startsWith('/')) k3s.dataDirectory = value
  else if (name === 'datastore-endpoint' && value !== null) setExternalDb(value, key, k3s)
  else warn('config.ignored', `--${name} has no effect in muster: ${reason}`, 'remove this argument')
}

function setExternalDb(value: string, key: string, k3s: KairosK3s): void {
  k3s.externalDb = value
  k3s.externalDbKey = key
}

export const kairosEnvironmentEntry = (
  key: string,
  musterKey: string,
  selectRole: RoleSelector,
): KairosEntry => ({
  key,
  musterKey,
  isInactive: ({ k3s }) => selectRole(k3s) === null,
  validate: (value) => {
    if (!isRecord(value) || !Object.values(value).every((item) => item === null || isScalar(item))) {
      return `must be a map of strings, not ${describeValue(value)}`
    }

    const variables = stringifyValues(value)
    if (Object.values(variables).some((item) => containsToken(item))) return 'contains a network token'
    for (const name of Object.keys(variables)) {
      const error = variableError(name)
      if (error !== null) return `${describeValue(name)} ${error}`
    }

    const datastore = variables.K3S_DATASTORE_ENDPOINT
    return datastore ? externalDbError(datastore) : null
  },
  apply: (value, { k3s }, warn) => {
    const target = selectRole(k3s)
    if (target === null || typeof value !== 'object' || value === null) return

    const userVariables: Record<string, string> = {}
    for (const [name, text] of Object.entries(stringifyValues(value))) {
      const reserved = firstReservedVariable('k3s', { [name]: text })
      if (reserved === null) userVariables[name] = text
      else if (text === '') continue
      else if (name === 'K3S_DATASTORE_ENDPOINT') setExternalDb(text, key, k3s)
      else if (name === 'K3S_DATA_DIR' && text.startsWith('/')) k3s.dataDirectory = text
      else warn('config.ignored', `${name} has no effect in muster: ${reserved.why}`, 'remove this variable')
    }

    if (Object.keys(userVariables).length > 0) target.env = userVariables
  },
})

const stringifyValues = (value: object): Record<string, string> =>
  Object.fromEntries(Object.entries(value).map(([name, item]) => [name, item === null ? '' : String(item)]))
