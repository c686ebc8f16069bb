/**
 * Reads the k3s arguments and environment from the Kairos blocks. Flags that muster manages are converted to muster
 * settings, or dropped with a warning.
 */
import {
  parseFlags,
  RESERVED,
  reservedReason,
  reservedVariable,
} from '../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { argumentError, variableError } from '../cluster/argument-checks.ts'
import { shown } from '../config-error.ts'
import { externalDbError } from '../local/addresses.ts'
import { holdsToken } from '../reading/secrecy.ts'
import { splitShellWords } from '../reading/shell-words.ts'
import type { KairosArguments, KairosEntry, KairosK3s, Warn } from './types.ts'

const isScalar = (value: unknown): value is string | number | boolean =>
  typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean'

/** Splits a Kairos `args` list into shell words. One item can hold several, because Kairos joins items with spaces. */
const allWords = (value: readonly unknown[]): string[] | null => {
  const words = value.map((item) => splitShellWords(String(item)))
  return words.every((each) => each !== null) ? words.flat() : null
}

/** Picks the k3s server's or the k3s agent's arguments from a Kairos configuration. Returns null if they are unused. */
type Role = (k3s: KairosK3s) => KairosArguments | null

export const argumentsEntry = (key: string, becomes: string, role: Role): KairosEntry => ({
  key,
  becomes,
  isIdle: ({ k3s }) => role(k3s) === null,
  validate: (value) => {
    if (!Array.isArray(value) || !value.every(isScalar)) {
      return `must be a list of arguments, not ${shown(value)}`
    }
    const words = allWords(value)
    if (words === null) return 'has an unclosed quote'
    if (words.some((word) => holdsToken(word))) return 'contains a network token'
    const datastore = splitReservedFlags(words).mine.find(({ name }) => name === 'datastore-endpoint')?.value
    return (
      words.map(argumentError).find((error) => error !== null) ??
      (datastore ? externalDbError(datastore) : null)
    )
  },
  take: (value, { k3s }, warn) => {
    const words = Array.isArray(value) ? (allWords(value) ?? []) : []
    const { kept, mine } = splitReservedFlags(words)
    const target = role(k3s)
    if (target === null || words.length === 0) return
    if (kept.length > 0) target.args = kept
    for (const flag of mine) takeFlag(flag, key, k3s, warn)
  },
})

interface MusterFlag {
  readonly name: string
  readonly value: string | null
  readonly why: string
}

/**
 * Separates the k3s flags that muster manages from the other flags. Flags with an empty value are dropped, because they
 * are usually placeholders copied from the example in the Kairos documentation.
 */
function splitReservedFlags(words: readonly string[]): {
  readonly kept: string[]
  readonly mine: MusterFlag[]
} {
  const kept: string[] = []
  const mine: MusterFlag[] = []
  for (let at = 0; at < words.length; at++) {
    const word = words[at] ?? ''
    const isFlag = /^--?[A-Za-z][A-Za-z0-9-]*(=|$)/.test(word)
    const [flag] = isFlag ? parseFlags(words.slice(at, at + 2), RESERVED.k3s.letters) : []
    const why = flag === undefined ? null : reservedReason('k3s', flag.name)
    if (flag === undefined || (why === null && flag.value !== '')) {
      kept.push(word)
      continue
    }
    if (why !== null && flag.value !== '') mine.push({ ...flag, why })
    // The next word is the flag's value.
    if (flag.value !== null && !word.includes('=')) at++
  }
  return { kept, mine }
}

/** Maps flannel backends to muster's setting. WireGuard becomes vxlan, because the mesh is already encrypted. */
const FLANNEL: Readonly<Record<string, KubernetesSettings['flannel']>> = {
  vxlan: 'vxlan',
  'host-gw': 'host-gw',
  none: 'none',
  'wireguard-native': 'vxlan',
  wireguard: 'vxlan',
}

function takeFlag({ name, why, value }: MusterFlag, key: string, k3s: KairosK3s, warn: Warn): void {
  const flannel = name === 'flannel-backend' ? FLANNEL[value ?? ''] : undefined
  if (flannel !== undefined) k3s.flannel = flannel
  else if (name === 'embedded-registry') k3s.registry ??= value !== 'false'
  else if (name === 'data-dir' && value?.startsWith('/')) k3s.dataDirectory = value
  else if (name === 'datastore-endpoint' && value !== null) takeDatabase(value, key, k3s)
  else warn('config.ignored', `--${name} has no effect in muster: ${why}`, 'remove this argument')
}

function takeDatabase(value: string, key: string, k3s: KairosK3s): void {
  k3s.externalDb = value
  k3s.externalDbKey = key
}

export const environmentEntry = (key: string, becomes: string, role: Role): KairosEntry => ({
  key,
  becomes,
  isIdle: ({ k3s }) => role(k3s) === null,
  validate: (value) => {
    if (!isRecord(value) || !Object.values(value).every((each) => each === null || isScalar(each))) {
      return `must be a map of strings, not ${shown(value)}`
    }
    const texts = textsOf(value)
    if (Object.values(texts).some((each) => holdsToken(each))) return 'contains a network token'
    for (const name of Object.keys(texts)) {
      const error = variableError(name)
      if (error !== null) return `${shown(name)} ${error}`
    }
    const datastore = texts.K3S_DATASTORE_ENDPOINT
    return datastore ? externalDbError(datastore) : null
  },
  take: (value, { k3s }, warn) => {
    const target = role(k3s)
    if (target === null || typeof value !== 'object' || value === null) return
    const kept: Record<string, string> = {}
    for (const [name, text] of Object.entries(textsOf(value))) {
      const mine = reservedVariable('k3s', { [name]: text })
      if (mine === null) kept[name] = text
      else if (text === '') continue
      else if (name === 'K3S_DATASTORE_ENDPOINT') takeDatabase(text, key, k3s)
      else if (name === 'K3S_DATA_DIR' && text.startsWith('/')) k3s.dataDirectory = text
      else warn('config.ignored', `${name} has no effect in muster: ${mine.why}`, 'remove this variable')
    }
    if (Object.keys(kept).length > 0) target.env = kept
  },
})

const textsOf = (value: object): Record<string, string> =>
  Object.fromEntries(Object.entries(value).map(([name, each]) => [name, each === null ? '' : String(each)]))
