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
export function changesBetween(
  from: ClusterSettings,
  to: ClusterSettings,
  secrets: readonly string[] = [],
): SettingChange[] {
  const real = (settings: ClusterSettings): unknown => clusterKeys(settings, (given) => given)

  const shown = (settings: ClusterSettings): unknown =>
    redactedCopy(clusterKeys(settings, withoutSecrets), secrets)

  return differing('', { from: real(from), to: real(to) }, { from: shown(from), to: shown(to) })
}

interface Both {
  readonly from: unknown
  readonly to: unknown
}

/**
 * Lists the changed settings with their redacted (`shown`) values. The comparison uses the `real` values, because two
 * different secrets are identical after redaction.
 */
function differing(key: string, real: Both, shown: Both): SettingChange[] {
  if (isDeepStrictEqual(real.from, real.to)) return []
  if (!isRecord(real.from ?? real.to) || !isRecord(real.to ?? real.from)) {
    return [{ key, from: shown.from ?? null, to: shown.to ?? null }]
  }
  const at = ({ from, to }: Both, name: string): Both => ({ from: inside(from, name), to: inside(to, name) })
  const names = new Set([...Object.keys(real.from ?? {}), ...Object.keys(real.to ?? {})])
  return [...names].flatMap((name) =>
    differing(key === '' ? name : `${key}.${name}`, at(real, name), at(shown, name)),
  )
}

const inside = (value: unknown, name: string): unknown => (isRecord(value) ? value[name] : undefined)

/** Formats a change as `key: old → new`. A list gets one line per added or removed item. */
export function settingChangeLines({ key, from, to }: SettingChange): string[] {
  if (isDeepStrictEqual(from, to)) return [`${key}: a different secret`]
  if (!Array.isArray(from ?? to) || !Array.isArray(to ?? from)) {
    return [`${key}: ${text(from)} → ${text(to)}`]
  }
  const [before, after] = [from, to].map((list) => (Array.isArray(list) ? list.map(text) : []))
  const added = (after ?? []).filter((item) => before?.includes(item) !== true)
  const dropped = (before ?? []).filter((item) => after?.includes(item) !== true)
  const lines = [...dropped.map((item) => `without ${item}`), ...added.map((item) => `with ${item}`)]
  return (lines.length === 0 ? ['the same in another order'] : lines).map((line) => `${key}: ${line}`)
}

function text(value: unknown): string {
  if (value === null || value === undefined) return 'not set'
  if (typeof value !== 'object') return String(value).replace(CHECKSUM, '$1…')
  return stringify(value, { collectionStyle: 'flow', lineWidth: 0 }).trim().replace(CHECKSUM, '$1…')
}

/** Matches a SHA-256 checksum, and captures the first 12 digits for display. */
const CHECKSUM = /\b([0-9a-f]{12})[0-9a-f]{52}\b/g
