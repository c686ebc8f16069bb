/** Names the keys that a command for a running cluster ignores, because they are not cluster settings. */
import { keysWhere } from '../../core/base/setting-keys.ts'
import { type ConfigLocation, formatLocation } from '../config-error.ts'
import { KAIROS_TABLE } from '../kairos/kairos.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import type { MergedConfig } from '../merging/merged-config.ts'
import { musterKeys } from '../merging/schema.ts'

/** The token is not applied either, but it is compared with the cluster's. */
const TOKEN_KEYS = ['token', 'token_file']
export const BOOTSTRAP_KEYS = ['expect', 'founders', 'settle']

/** Returns how to set a key for the whole cluster, if a separate command does that. */
export function findSeparateCommand(key: string): string | null {
  if (key.startsWith('backups.s3')) {
    return 'set the bucket for the whole cluster with `muster snapshot bucket set`'
  }
  if (key.startsWith('events.')) {
    return 'set the webhook for the whole cluster with `muster events webhook set`'
  }
  return null
}

function howToSet(key: string): string {
  if (BOOTSTRAP_KEYS.includes(key)) return 'it applies only while a cluster forms'
  if (key === 'distribution.bin') return '`muster k3s upgrade FILE` installs a binary on all machines'

  const command = findSeparateCommand(key)
  if (command === null) return 'set it in each machine’s own configuration, and restart muster there'
  return `${command}, or with \`${key.startsWith('events.') ? 'webhook' : 'bucket'}\` in fleet.yaml`
}

/** Returns one sentence for each ignored key, with its location and the way to set it. */
export function describeIgnoredKeys(muster: MergedConfig, kairos: ParsedKairosConfig): string[] {
  const appliedKeys = [...keysWhere(({ isPerMachine }) => !isPerMachine), ...TOKEN_KEYS]

  // The settings table lists some sections as a whole, and others by one of their keys.
  const isApplied = (key: string): boolean =>
    key.startsWith('distribution.kubevip') ||
    appliedKeys.some(
      (appliedKey) =>
        key === appliedKey || key.startsWith(`${appliedKey}.`) || appliedKey.startsWith(`${key}.`),
    )

  const keyLocations: [string, ConfigLocation][] = [
    ...musterKeys().map((key): [string, ConfigLocation] => [key, muster.locationOf(key)]),
    ...KAIROS_TABLE.flatMap(({ key, musterKey }): [string, ConfigLocation][] =>
      musterKey === null ? [] : [[musterKey, kairos.locationOf(key)]],
    ),
  ]
  return keyLocations
    .filter(([key, { file }]) => file !== null && !isApplied(key))
    .map(([key, location]) => `${formatLocation(location)} is ignored: ${howToSet(key)}`)
}
