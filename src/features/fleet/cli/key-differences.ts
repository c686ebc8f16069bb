/**
 * Compares a site's revocations and key labels with the folder. A site remembers revoked keys, and authorizes them
 * again only if a command reinstates them (rule 29 of docs/protocol.md).
 */
import { sendSettings } from '../../../cli/config/change-settings.ts'
import { settingsFromFiles } from '../../../cli/config/from-files.ts'
import { refuseLockout } from '../../../cli/operator/allowed-keys.ts'
import { fetchKeyRecords, keysToRevoke } from '../../../cli/operator/key-records.ts'
import { findRestoredAccess } from '../../../cli/operator/restored-access.ts'
import { labelsOfKeys } from '../../../core/plan/key-labels.ts'
import { authorizedAmong, REVOKED_KEYS_MAX, withoutKeys } from '../../../core/plan/revoked-keys.ts'
import { type ComparePart, optionsForSite } from './differences.ts'

/** A site also records the keys that it has never authorized, because an older folder may list them. */
export const compareRevoked: ComparePart = async (
  { revoked, options: fleetOptions, context, note },
  status,
) => {
  if (revoked.length === 0) return null

  const options = optionsForSite(fleetOptions, status)
  const client = context.connect(options)
  const { settings: current } = await client.settings()
  const stillAuthorized = authorizedAmong(current, revoked)
  const records = await fetchKeyRecords(client, status)
  const keysToRecord = keysToRevoke([...stillAuthorized, ...revoked], records)
  if (!records.canRevoke) {
    note('the site cannot remember revoked keys until you run `muster sites raise-level`')
  } else if (revoked.some((key) => !records.revoked.includes(key) && !keysToRecord.includes(key))) {
    note(`the site cannot remember more than ${REVOKED_KEYS_MAX} revoked keys`)
  }
  if (stillAuthorized.length + keysToRecord.length === 0) return null

  const desired = withoutKeys(current, revoked)
  const keyChanges = { revoke: keysToRecord }
  return {
    lines: [...new Set([...stillAuthorized, ...keysToRecord])].map(
      (key) => `the key ${key} would be revoked`,
    ),
    isUrgent: true,
    guard: () => refuseLockout(current.operators, desired.operators, options, context),
    send: () => sendSettings(current, desired, { ...options, keyChanges }, context).then(() => null),
  }
}

/** A site gets its settings first, so the preview includes the labels of the keys that the settings add. */
export const compareLabels: ComparePart = async (site, status) => {
  const { settings: files, context } = site
  if (site.labels.length === 0) return null
  const options = optionsForSite(site.options, status)
  const client = context.connect(options)
  const { settings: current } = await client.settings()
  const records = await fetchKeyRecords(client, status)
  const desired = withoutKeys(
    files === null ? current : settingsFromFiles(current, files, {}).desired,
    site.revoked,
  )
  const restoredAccess = await findRestoredAccess(current, desired, client)
  if (restoredAccess.some(({ setting }) => setting === 'operators')) return null

  const labels = labelsOfKeys(desired, site.labels).filter(
    ({ key, label }) => !records.labels.some((recorded) => recorded.key === key && recorded.label === label),
  )
  if (labels.length === 0) return null
  return {
    lines: labels.map(({ key, label }) => `the key ${key} would get the label ${label}`),
    send: () =>
      sendSettings(current, current, { ...options, keyChanges: { labels } }, context).then(() => null),
  }
}
