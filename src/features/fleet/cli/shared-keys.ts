/** Splits the sites' settings and apps into the top level of a new fleet.yaml, and what each site adds to it. */

import { isDeepStrictEqual } from 'node:util'
import { isRecord } from '../../../host/base/files/json.ts'

export type YamlMap = Readonly<Record<string, unknown>>

/** Returns the value that more than half of the sites have, or undefined. */
function majorityValue(values: readonly unknown[]): unknown {
  const groups = [...Map.groupBy(values, (value) => JSON.stringify(value)).values()]
  return groups.find(({ length }) => length > values.length / 2)?.[0]
}

/** Builds a map from the keys of all given maps. Undefined values are left out, and an empty result is undefined. */
function mapKeys(maps: readonly YamlMap[], valueAt: (key: string) => unknown): YamlMap | undefined {
  const keys = new Set(maps.flatMap((map) => Object.keys(map)))
  const entries = [...keys].map((key) => [key, valueAt(key)]).filter(([, value]) => value !== undefined)
  return entries.length === 0 ? undefined : Object.fromEntries(entries)
}

/** A site's entry can replace a setting, but cannot remove it. So only settings that all sites have are shared. */
export const sharedSettings = (sites: readonly YamlMap[]): YamlMap | undefined =>
  mapKeys(sites, (key) => {
    const values = sites.map((site) => site[key])
    if (values.includes(undefined)) return undefined
    return values.every(isRecord) ? sharedSettings(values) : majorityValue(values)
  })

/** Returns the settings that differ from the shared ones, or else from the defaults. */
export const siteSpecificSettings = (
  settings: YamlMap,
  shared: YamlMap,
  defaults: YamlMap,
): YamlMap | undefined =>
  mapKeys([settings], (key) => {
    const value = settings[key]
    if (isRecord(value)) return siteSpecificSettings(value, Object(shared[key]), Object(defaults[key]))
    return isDeepStrictEqual(value, shared[key] ?? defaults[key]) ? undefined : value
  })

export const sharedApps = (sites: readonly YamlMap[]): YamlMap | undefined =>
  mapKeys(sites, (name) => majorityValue(sites.map((site) => site[name])))

export const siteSpecificApps = (apps: YamlMap, shared: YamlMap): YamlMap | undefined =>
  mapKeys([apps, shared], (name) =>
    isDeepStrictEqual(apps[name], shared[name]) ? undefined : (apps[name] ?? 'none'),
  )
