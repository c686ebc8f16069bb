/** Settings that no file sets: `muster config apply` resets them. */
import { CLUSTER_KEYS } from '../core/base/setting-keys.ts'
import { KAIROS_TABLE } from './kairos.ts'
import type { KairosReading } from './kairos-blocks.ts'
import type { MergedConfig } from './merged-config.ts'

export function unsetSettings(muster: MergedConfig, kairos: KairosReading): string[] {
  const theirs = new Set(
    KAIROS_TABLE.flatMap(({ key, becomes }) =>
      becomes === null || kairos.place(key).file === null ? [] : [becomes],
    ),
  )
  const isSaid = (key: string): boolean => muster.isNamed(key) || theirs.has(key)
  return Object.entries(CLUSTER_KEYS).flatMap(([setting, keys]) => (keys.some(isSaid) ? [] : [setting]))
}
