/**
 * Merges a backup's cluster settings into a new cluster during disaster recovery. The backup's value wins, unless the
 * user has changed that setting compared with the original cluster's configuration file.
 */
import { nodeId } from '../../../core/base/ids.ts'
import { SETTINGS, type SettingName } from '../../../core/base/setting-keys.ts'
import {
  type ClusterSettings,
  formatAuthorizedKeys,
  parseAuthorizedKeys,
} from '../../../core/base/settings.ts'
import { POLICY_NAMES, relaxedPolicies, removedKeys, STRICT_POLICIES } from '../../../core/plan/access.ts'
import { withoutKeys } from '../../../core/plan/revoked-keys.ts'
import { agreeOnSetting, type ClusterSetup, differingSettings, settingOf } from '../../backups/core/setup.ts'

/** A setting, key, image, volume or app that disaster recovery has not restored, with the reason. */
export interface UnrestoredItem {
  readonly what: string
  readonly why: string
}

export interface MergeInputs {
  readonly savedSetup: ClusterSetup
  readonly current: ClusterSetup
  /** The settings that this server's configuration files do not set. */
  readonly unset: readonly string[]
  /** Whether the backup is from this same cluster. */
  readonly isInPlace: boolean
  /**
   * True if restoring the backup could bring back operator keys that have since been revoked. This is assumed if a
   * newer backup exists, or if this cluster has been restored before.
   */
  readonly mayBeOutdated: boolean
  /** The settings that cannot be restored on these machines, with the reasons. */
  readonly obstacles: Partial<Record<SettingName, string | null>>
}

const VERSION_KEPT_REASON = 'a recovery keeps the running version; `muster k3s upgrade` changes it'
const NEVER_RESTORED: MergeInputs['obstacles'] = {
  'k3s.version': VERSION_KEPT_REASON,
  'k3s.artefacts': VERSION_KEPT_REASON,
  'k3s.kubevip': 'kube-vip depends on the new network; set it with `muster config edit`',
}

export function mergeSettings(inputs: MergeInputs): { wanted: ClusterSettings; missing: UnrestoredItem[] } {
  const { savedSetup, current } = inputs
  const { keys, missing } = mergeKeys(inputs)
  const { readers: _, ...otherFields } = current.settings
  let desired = withStricterPolicies({ ...otherFields, ...parseAuthorizedKeys(keys) }, savedSetup.settings)
  for (const name of relaxedPolicies(current.settings, savedSetup.settings)) {
    const value = savedSetup.settings[name]
    missing.push({
      what: `the setting ${name} (${value})`,
      why: `a recovery does not relax it; if that is intended, run \`muster config set ${name} ${value}\``,
    })
  }

  for (const name of differingSettings(savedSetup.settings, current.settings)) {
    if (name === 'operators' || name === 'readers' || name in STRICT_POLICIES) continue
    const value = settingOf(savedSetup.settings, name)
    // If the backup lacks a setting that was introduced in a later release, keep the new cluster's value.
    if (value === undefined && SETTINGS[name].newClusterDefault) continue

    const obstacle = obstacleTo(name, inputs)
    const what = `the setting ${SETTINGS[name].keys[0]}${typeof value === 'string' ? ` (${value})` : ''}`
    if (obstacle === null) desired = withValue(desired, name.split('.'), value)
    else missing.push({ what, why: obstacle })
  }
  return { wanted: desired, missing }
}

/**
 * Takes away the access that the lost cluster no longer gave when it made a later backup. This adds no access, because
 * the user has chosen not to restore that backup.
 */
export function withLaterProtections(
  settings: ClusterSettings,
  restored: ClusterSettings | undefined,
  later: ClusterSetup,
): ClusterSettings {
  const earlierSettings = [restored ?? [], later.configured].flat()
  const removed = earlierSettings.flatMap((earlier) => removedKeys(earlier, later.settings))
  const { operators, readers = [], ...otherFields } = withoutKeys(settings, removed)
  const demoted = operators.filter((key) => later.settings.readers?.includes(key))

  const keys = {
    operators: operators.filter((key) => !demoted.includes(key)),
    readers: [...readers, ...demoted],
  }
  return withStricterPolicies(
    { ...otherFields, ...parseAuthorizedKeys(formatAuthorizedKeys(keys)) },
    later.settings,
  )
}

/** Closes admission and limits promotion if `other` does. */
function withStricterPolicies(settings: ClusterSettings, other: ClusterSettings): ClusterSettings {
  const names = POLICY_NAMES.filter((name) => other[name] === STRICT_POLICIES[name])
  return { ...settings, ...Object.fromEntries(names.map((name) => [name, other[name]])) }
}

function obstacleTo(name: SettingName, inputs: MergeInputs): string | null {
  if (SETTINGS[name].isFixed || SETTINGS[name].isPerMachine) {
    return 'it cannot change after a cluster has formed'
  }

  const isChosen =
    !inputs.isInPlace &&
    isExplicit(name, inputs) &&
    !agreeOnSetting(name, inputs.current.settings, inputs.savedSetup.configured)
  return isChosen
    ? 'the new cluster was configured with a different value, which takes precedence'
    : (inputs.obstacles[name] ?? NEVER_RESTORED[name] ?? null)
}

/** Whether the user has set a setting of the new cluster, in a configuration file or with a later command. */
const isExplicit = (name: SettingName, { unset, current }: MergeInputs): boolean =>
  !unset.includes(name) || !agreeOnSetting(name, current.settings, current.configured)

function mergeKeys(inputs: MergeInputs) {
  const { savedSetup, current, isInPlace, mayBeOutdated } = inputs
  const backupKeys = formatAuthorizedKeys(savedSetup.settings)
  const currentKeys = formatAuthorizedKeys(current.settings)
  const inOldFile = formatAuthorizedKeys(savedSetup.configured)
  const inAnyFile = [...inOldFile, ...formatAuthorizedKeys(current.configured)]

  // Drop operator keys that are in the lost cluster's configuration file but not in its backup. Those keys were
  // revoked, and must not become valid again just because the new cluster reuses that file.
  // A key that the backup has as a read-only key is reduced to that, whichever file lists it as an operator.
  const keys = isInPlace
    ? [...currentKeys]
    : currentKeys
        .map((key) => (savedSetup.settings.readers?.includes(key) ? nodeId(`reader:${key}`) : key))
        .filter((key) => backupKeys.includes(key) || !inOldFile.includes(key))

  const missing: UnrestoredItem[] = []
  for (const key of backupKeys.filter((candidate) => !keys.includes(candidate))) {
    const id = key.replace('reader:', '')
    const wasRemoved =
      (inAnyFile.includes(key) && isExplicit('operators', inputs)) ||
      keys.some((candidate) => candidate.endsWith(id))
    const addCommand = `muster operator add ${id}${id === key ? '' : ' --read-only'}`
    if (isInPlace || mayBeOutdated || wasRemoved) {
      missing.push({
        what: `the key ${key}`,
        why: `it may have been removed after the backup; if not, run \`${addCommand}\``,
      })
    } else {
      keys.push(key)
    }
  }
  return { keys, missing }
}

/** Returns a copy of the object with the value at a key path replaced. An undefined value removes the key. */
function withValue<T>(object: T, [key = '', ...remainingPath]: readonly string[], value: unknown): T {
  const { [key]: inner, ...otherFields } = Object(object)
  const changed = remainingPath.length === 0 ? value : withValue(inner, remainingPath, value)
  return changed === undefined ? otherFields : { ...otherFields, [key]: changed }
}
