/** Lists the settings that no file sets. `muster config apply` keeps their values. */
import { type SettingName, settingsWhere } from '../../core/base/setting-keys.ts'
import { KAIROS_TABLE } from '../kairos/kairos.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import type { MergedConfig } from '../merging/merged-config.ts'

export function unsetSettings(muster: MergedConfig, kairos: ParsedKairosConfig): SettingName[] {
  const keysSetByKairos = new Set(
    KAIROS_TABLE.flatMap(({ key, musterKey }) =>
      musterKey === null || kairos.locationOf(key).file === null ? [] : [musterKey],
    ),
  )
  const isSet = (key: string): boolean => muster.isSet(key) || keysSetByKairos.has(key)
  return settingsWhere(({ keys }) => !keys.some(isSet))
}
