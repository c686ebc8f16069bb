/** Edits individual settings of a running cluster, and validates the result like a configuration file. */

import { resolve } from 'node:path'
import { type Document, isMap, parseDocument, stringify } from 'yaml'
import type { HostProblem } from '../../core/base/problem.ts'
import { keysWhere, PLAIN_SETTINGS, SETTINGS, withDefaults } from '../../core/base/setting-keys.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { ConfigError, type ConfigIssue, formatKeyPath, NO_LOCATION } from '../config-error.ts'
import { readKairosBlocks } from '../kairos/kairos-blocks.ts'
import { checkTopKeys } from '../merging/config-documents.ts'
import { mergeBlocks } from '../merging/merged-config.ts'
import { readMusterBlock } from '../merging/muster-block.ts'
import { musterKeys } from '../merging/schema.ts'
import { ConfigDocument, preserveNumberSpelling } from '../reading/document.ts'
import { suggestKey } from '../reading/suggestion.ts'
import { clusterKeys } from './cluster-keys.ts'
import { editList, parseSettingValue, refuseEdit } from './edit-values.ts'
import { BOOTSTRAP_KEYS, findSeparateCommand } from './ignored-keys.ts'
import type { LocalManifest } from './manifests.ts'
import { readCluster } from './settings.ts'

/** A change to one setting. `key` is a dotted path under `muster:`. */
export type SettingEdit =
  | { readonly kind: 'set'; readonly key: string; readonly value: string }
  | { readonly kind: 'unset'; readonly key: string }
  /** Adds items to a list, or removes items from it. */
  | { readonly kind: 'add' | 'remove'; readonly key: string; readonly value: string }

export interface EditedSettings {
  readonly settings: ClusterSettings
  readonly manifests: readonly LocalManifest[]
  /** The warnings that the edit introduces. Existing warnings are omitted. */
  readonly advice: readonly HostProblem[]
}

/** Renders the cluster's settings as YAML, including secrets. */
export const formatClusterSettings = (cluster: ClusterSettings): string =>
  stringify({ muster: clusterKeys(cluster, (roleArgs) => roleArgs) }, { lineWidth: 0 })

export function applyEdits(cluster: ClusterSettings, edits: readonly SettingEdit[]): EditedSettings {
  const errors = edits.flatMap(({ key }) => keyError(key, cluster) ?? [])
  if (errors.length > 0) throw new ConfigError(errors)

  const document = parseDocument(formatClusterSettings(cluster))
  for (const edit of edits) applyEdit(document, edit)
  if (isMap(document.contents)) preserveNumberSpelling(document.contents)
  const edited = parseClusterSettings(String(document), null, cluster)

  const editedSettings = PLAIN_SETTINGS.filter((name) =>
    edits.some(({ key }) => SETTINGS[name].keys.includes(key)),
  )
  return { ...edited, settings: withDefaults(edited.settings, editedSettings) }
}

function applyEdit(document: Document, edit: SettingEdit): void {
  const path = ['muster', ...edit.key.split('.')]
  if (edit.kind === 'unset') {
    if (document.hasIn(path)) document.deleteIn(path)
    return
  }

  for (let depth = 1; depth < path.length; depth++) {
    const parent = path.slice(0, depth)
    if (document.hasIn(parent) && !isMap(document.getIn(parent))) {
      refuseEdit(edit.key, `${formatKeyPath(parent)} is not a map`, `set ${formatKeyPath(parent)} as a whole`)
    }
  }

  if (edit.kind === 'set') document.setIn(path, parseSettingValue(edit.key, edit.value))
  else document.setIn(path, editList(edit.kind, edit.key, edit.value, document.getIn(path, true)))
}

/**
 * Parses edited cluster settings. Errors that the settings already had before the edit do not block the change, because
 * an earlier release may have accepted those values.
 */
export function parseClusterSettings(
  text: string,
  file: string | null,
  currentSettings: ClusterSettings,
): EditedSettings {
  const previous = parseSettingsText(formatClusterSettings(currentSettings), currentSettings)
  const previousErrorIds = previous.errors.map(errorIdentity)
  const { cluster, manifests, errors, advice } = parseSettingsText(text, currentSettings)
  const newErrors = errors.filter((error) => !previousErrorIds.includes(errorIdentity(error)))

  // Accept the edited settings if they have no new errors. The Kubernetes section must not appear or disappear.
  if (
    cluster !== null &&
    (cluster.k3s === null) === (currentSettings.k3s === null) &&
    newErrors.length === 0
  ) {
    return {
      // If the user deleted a setting while editing, reset that setting to its default.
      settings: withDefaults(
        cluster,
        PLAIN_SETTINGS.filter((name) => name in currentSettings),
      ),
      manifests,
      advice: advice.filter(({ code }) => previous.advice.every((warning) => warning.code !== code)),
    }
  }

  throw new ConfigError(
    (newErrors.length > 0 ? newErrors : errors).map((error) => ({
      ...error,
      file,
      line: file === null ? null : error.line,
    })),
  )
}

/** Identifies an error without its position in a list, which changes when an earlier item is removed. */
const errorIdentity = ({ key, message }: ConfigIssue): string => `${key?.replace(/\.\d+$/, '')} ${message}`

interface ParsedSettings {
  readonly cluster: ClusterSettings | null
  readonly manifests: readonly LocalManifest[]
  readonly errors: readonly ConfigIssue[]
  readonly advice: readonly HostProblem[]
}

function parseSettingsText(text: string, currentSettings: ClusterSettings): ParsedSettings {
  const errors: ConfigIssue[] = []
  const localManifests: LocalManifest[] = []
  const advice: HostProblem[] = []

  // The text has no file of its own. Give it a made-up path in the current directory, so that relative paths in the
  // settings are resolved from that directory.
  const source = {
    file: resolve('settings.yaml'),
    text,
    isDiscovered: false,
    isWorldReadable: false,
    brokenLine: null,
  }
  const document = ConfigDocument.parse(source, ['muster'], errors)
  if (document === null) return { cluster: null, manifests: [], errors, advice }

  checkTopKeys(document, errors)
  const block = readMusterBlock(document, errors)
  const muster = mergeBlocks(block === null ? [] : [block], false, errors)
  for (const key of musterKeys()) {
    const error = muster.isSet(key) && !isClusterKey(key) ? localKeyError(key) : null
    if (error !== null) errors.push({ ...error, ...muster.locationOf(key) })
  }

  // Cluster settings have no Kairos blocks, so pass an empty result.
  const kairos = readKairosBlocks([], () => true, [])
  // These errors leave the settings readable, so that a cluster that already has one of them can still be changed.
  const bootstrapErrors: ConfigIssue[] = []
  const cluster = readCluster({
    muster,
    kairos,
    errors,
    bootstrapErrors,
    warnings: [],
    advice,
    localManifests,
  })
  errors.push(...bootstrapErrors)

  if (cluster === null || cluster.k3s === null) return { cluster, manifests: localManifests, errors, advice }
  const k3s = { ...cluster.k3s, external: currentSettings.k3s?.external ?? false }
  return { cluster: { ...cluster, k3s }, manifests: localManifests, errors, advice }
}

const CLUSTER_KEYS = keysWhere(({ isPerMachine }) => !isPerMachine).map((key) =>
  key.replace(/^distribution\.kubevip\..*/, 'distribution.kubevip'),
)

const isClusterKey = (key: string): boolean =>
  CLUSTER_KEYS.some((clusterKey) => `${key}.`.startsWith(`${clusterKey}.`))

/** The keys that cannot change after the cluster has formed. */
export const FIXED_KEYS = keysWhere(({ isFixed }) => isFixed === true)

function keyError(key: string, { distribution }: ClusterSettings): ConfigIssue | null {
  const knownKeys = musterKeys()

  const issue = (message: string, hint: string): ConfigIssue => ({
    ...NO_LOCATION,
    key: formatKeyPath(['muster', ...key.split('.')]),
    message,
    hint,
  })

  const childKeys = knownKeys.filter((candidate) => candidate.startsWith(`${key}.`))
  const parentKey = knownKeys.find((candidate) => key.startsWith(`${candidate}.`))
  // A key must be a known key, a group of known keys, or a variable in an `env` map.
  if (
    !knownKeys.includes(key) &&
    childKeys.length === 0 &&
    (parentKey === undefined || !/\.env$/.test(parentKey))
  ) {
    return parentKey === undefined
      ? issue('unknown key', suggestKey(key.split('.'), knownKeys, 'muster').hint)
      : issue('unknown key', `muster.${parentKey} is a single value: set it as a whole`)
  }

  if (FIXED_KEYS.includes(key)) {
    return issue(
      'cannot change after the cluster has formed',
      'create a new cluster with the new value, and migrate your apps',
    )
  }

  if (distribution === 'etcd' && key.startsWith('distribution.download')) {
    return { ...issue('', ''), ...localKeyError(key) }
  }

  if (isClusterKey(key)) return null
  const [example] = childKeys.filter(isClusterKey).filter((candidate) => !FIXED_KEYS.includes(candidate))
  if (example !== undefined) return issue('is a group of settings', `name one of them, such as ${example}`)
  return { ...issue('', ''), ...localKeyError(key) }
}

function localKeyError(key: string): Pick<ConfigIssue, 'message' | 'hint'> {
  const message = 'is set on each machine, not for the whole cluster'

  const [topLevelKey = ''] = key.split('.')
  if (topLevelKey.startsWith('token')) {
    return { message, hint: '`muster token rotate` gives the cluster a new token' }
  }

  const command = findSeparateCommand(key)
  if (command !== null) return { message: 'has a command of its own', hint: command }
  if (BOOTSTRAP_KEYS.includes(topLevelKey)) {
    return {
      message: 'this setting applies only when a cluster is first formed, so changing it has no effect',
      hint: 'nothing needs to be done',
    }
  }
  if (key === 'distribution.bin') {
    return { message, hint: '`muster k3s upgrade FILE` installs a different binary on all machines' }
  }
  return {
    message,
    hint: 'set this key in the machine’s local configuration, such as /etc/muster/muster.yaml, then run `systemctl restart muster` there',
  }
}
