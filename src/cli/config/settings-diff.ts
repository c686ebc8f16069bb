/** Compares two versions of the cluster settings, and reports the differences by configuration key. */
import { isDeepStrictEqual } from 'node:util'
import { stringify } from 'yaml'
import { clusterKeys } from '../../config/cluster/cluster-keys.ts'
import { redactedCopy } from '../../config/manifest/ciphertext.ts'
import { withoutSecrets } from '../../config/reading/secrecy.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { isRecord } from '../../host/base/files/json.ts'

export interface SettingChange {
  readonly key: string
  /** The old value with secrets redacted, or null if the key was not set. */
  readonly from: unknown
  readonly to: unknown
}

/** @param secrets the values that were decrypted from the settings files, which are redacted too */
export function diffSettings(
  from: ClusterSettings,
  to: ClusterSettings,
  secrets: readonly string[] = [],
): SettingChange[] {
  const realValues = (settings: ClusterSettings): unknown =>
    clusterKeys(settings, (k3sArguments) => k3sArguments)

  const redactedValues = (settings: ClusterSettings): unknown =>
    redactedCopy(clusterKeys(settings, withoutSecrets), secrets)

  return diffValues(
    '',
    { from: realValues(from), to: realValues(to) },
    { from: redactedValues(from), to: redactedValues(to) },
  )
}

interface ValuePair {
  readonly from: unknown
  readonly to: unknown
}

/**
 * Lists the changed settings with their `redacted` values. The comparison uses the `real` values, because two
 * different secrets are identical after redaction.
 */
function diffValues(key: string, real: ValuePair, redacted: ValuePair): SettingChange[] {
  if (isDeepStrictEqual(real.from, real.to)) return []
  if (!isRecord(real.from ?? real.to) || !isRecord(real.to ?? real.from)) {
    return [{ key, from: redacted.from ?? null, to: redacted.to ?? null }]
  }

  const childPair = ({ from, to }: ValuePair, name: string): ValuePair => ({
    from: childValue(from, name),
    to: childValue(to, name),
  })

  const names = new Set([...Object.keys(real.from ?? {}), ...Object.keys(real.to ?? {})])
  return [...names].flatMap((name) =>
    diffValues(key === '' ? name : `${key}.${name}`, childPair(real, name), childPair(redacted, name)),
  )
}

const childValue = (value: unknown, name: string): unknown => (isRecord(value) ? value[name] : undefined)

/** Formats a change as `key: old → new`. A list gets one line per added or removed item. */
export function settingChangeLines({ key, from, to }: SettingChange): string[] {
  if (isDeepStrictEqual(from, to)) return [`${key}: a different secret`]
  if (!Array.isArray(from ?? to) || !Array.isArray(to ?? from)) {
    return [`${key}: ${formatValue(from)} → ${formatValue(to)}`]
  }

  const before = formatItems(from)
  const after = formatItems(to)
  const added = after.filter((item) => !before.includes(item))
  const removed = before.filter((item) => !after.includes(item))
  const lines = [...removed.map((item) => `without ${item}`), ...added.map((item) => `with ${item}`)]
  return (lines.length === 0 ? ['the same in another order'] : lines).map((line) => `${key}: ${line}`)
}

const formatItems = (list: unknown): string[] => (Array.isArray(list) ? list.map(formatValue) : [])

function formatValue(value: unknown): string {
  if (value === null || value === undefined) return 'not set'
  if (typeof value !== 'object') return String(value).replace(CHECKSUM_PATTERN, '$1…')
  return stringify(value, { collectionStyle: 'flow', lineWidth: 0 }).trim().replace(CHECKSUM_PATTERN, '$1…')
}

/** Matches a SHA-256 checksum, and captures the first 12 digits for display. */
const CHECKSUM_PATTERN = /\b([0-9a-f]{12})[0-9a-f]{52}\b/g
