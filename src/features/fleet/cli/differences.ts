/** Compares a site's keys, settings and image with the folder, using the code and the guards of the single-site commands. */
import { isDeepStrictEqual } from 'node:util'
import { RESET_NOTE, refuseForeignToken, settingsFromFiles } from '../../../cli/config/apply.ts'
import {
  type ChangeOptions,
  effectLines,
  refuseFixedKeys,
  sendSettings,
  settingsCommand,
} from '../../../cli/config/change-settings.ts'
import { changesBetween, settingChangeLines } from '../../../cli/config/settings-diff.ts'
import { requireAccepted } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { refuseLockout } from '../../../cli/operator/allowed-keys.ts'
import type { PlannedUpgrade } from '../../../cli/rollout/plan-upgrade.ts'
import { resolveTarget } from '../../../cli/rollout/resolve-target.ts'
import { dryRun, startUpgrade } from '../../../cli/rollout/start-upgrade.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { type ClusterSettings, readKeys, writtenKeys } from '../../../core/base/settings.ts'
import { DEFAULT_POLICY } from '../../../core/plan/os.ts'
import { rolloutOutcome } from '../../../core/status/rollout-outcome.ts'
import { osRolloutOf, type StatusDocument } from '../../../core/status/status.ts'
import { compareWebhook } from '../../alerts/cli/webhook.ts'
import { compareBucket } from '../../backups/cli/bucket.ts'
import { imageState, needsDowntime } from '../core/guards.ts'
import type { OpenRollout } from '../core/health.ts'
import type { Part } from '../core/parts.ts'
import type { WantedSite } from './folder.ts'

export interface FleetOptions extends ChangeOptions {
  readonly timeout?: number
  readonly retry?: true
  readonly deleteVolumes?: true
  readonly diff?: true
  readonly exitIfScheduled?: true
  readonly only?: readonly string[]
  readonly skip?: readonly string[]
}

export interface Site extends WantedSite {
  /** Addresses this site, like `--cluster`. */
  readonly context: Context
  readonly options: FleetOptions
}

export interface Difference {
  readonly lines: readonly string[]
  /** The resets of settings and the newly authorized keys. */
  readonly sensitive?: readonly string[]
  /** Replaces the part under which the difference was compared. */
  readonly part?: Part
  /** Throws if the change must not be made. */
  guard?(): unknown
  /** Asks the site's leader for a dry run. */
  check?(): Promise<unknown>
  /** Returns the rollout that the change may have started. */
  send(): Promise<OpenRollout['part'] | null>
}

/** Changes nothing. Returns null if the site matches the folder in this part. */
export type Compare = (site: Site, status: StatusDocument) => Promise<Difference | null>

const optionsAt = ({ acceptDowntime, ...others }: FleetOptions, status: StatusDocument): FleetOptions => ({
  ...others,
  ...(acceptDowntime && needsDowntime(status) && { acceptDowntime }),
})

function withoutKeys(settings: ClusterSettings, revoked: readonly NodeId[]): ClusterSettings {
  const { operators, readers = [], ...others } = settings
  const isValid = (key: NodeId): boolean => !revoked.includes(key)
  const valid = { operators: operators.filter(isValid), readers: readers.filter(isValid) }
  return { ...others, ...readKeys(writtenKeys(valid)) }
}

export const compareRevoked: Compare = async ({ revoked, options: given, context }, status) => {
  if (revoked.length === 0) return null
  const options = optionsAt(given, status)
  const { settings: current } = await context.connect(options).settings()
  const present = [...current.operators, ...(current.readers ?? [])].filter((key) => revoked.includes(key))
  if (present.length === 0) return null
  const wanted = withoutKeys(current, revoked)
  return {
    lines: present.map((key) => `the key ${key} would be revoked`),
    guard: () => refuseLockout(current.operators, wanted.operators, options, context),
    send: () => sendSettings(current, wanted, options, context).then(() => null),
  }
}

export const compareSettings: Compare = async (site, status) => {
  const { settings: files, revoked, secrets, context } = site
  if (files === null) return null
  const options = { ...optionsAt(site.options, status), secrets }
  if (files.token !== null) await refuseForeignToken(files.token, options, context)
  const { settings: current } = await context.connect(options).settings()
  // --allow-downgrade only permits a version that the folder names. It does not reset an omitted one.
  const fromFiles = settingsFromFiles(current, files, {})
  const before = withoutKeys(current, revoked)
  const wanted = withoutKeys(fromFiles.wanted, revoked)
  const changes = changesBetween(before, wanted, secrets)
  if (changes.length === 0) return null

  const requested = changesBetween(before, withoutKeys(fromFiles.kept, revoked), secrets)
  const resets = changes.filter((change) => !requested.some((other) => isDeepStrictEqual(other, change)))
  const newKeys = writtenKeys(wanted).filter((key) => !writtenKeys(before).includes(key))
  const lines = changes.flatMap((change) =>
    settingChangeLines(change).map((line) => (resets.includes(change) ? `${line}${RESET_NOTE}` : line)),
  )
  // A downgrade makes `effectLines` throw. That is a refusal, and must not hide the lines.
  const effects = effectLines(current, wanted, options, context)
  return {
    part: changes.every(({ key }) => key === 'operators') ? 'keys' : 'settings',
    lines: [...lines, ...(await effects.catch(() => []))],
    sensitive: [
      ...resets.map(({ key }) => `the reset of ${key}`),
      ...newKeys.map((key) => `the new key ${key}`),
    ],
    async guard() {
      refuseFixedKeys(changes)
      refuseLockout(current.operators, wanted.operators, options, context)
      await effects
    },
    check: async () =>
      requireAccepted(await settingsCommand(current, wanted, options, context), options, context),
    send: () => sendSettings(current, wanted, options, context).then(() => 'settings'),
  }
}

export const compareSealed =
  (part: 'bucket' | 'webhook'): Compare =>
  async ({ bucket, webhook, options, context }) => {
    let found: Awaited<ReturnType<typeof compareBucket>> = null
    if (part === 'bucket' && bucket !== undefined) found = await compareBucket(bucket, options, context)
    if (part === 'webhook' && webhook !== undefined) found = await compareWebhook(webhook, options, context)
    if (found === null) return null
    const send = async (): Promise<null> => {
      for (const note of await found.send()) context.printNote(note)
      return null
    }
    return { ...found, send }
  }

/** Throws an error with `needsRetry` in its data if the image has already failed at the site. */
export const compareImage: Compare = async ({ image, window, options: given, context }, status) => {
  const state = image && imageState(status, image.release)
  if (image === null || state === 'runs' || state === 'under way') return null
  const options = optionsAt(given, status)
  if (state === 'failed' && !options.retry) {
    const hint = 'if the folder’s image was not the cause, add --retry'
    throw new CliError('MUSTER_E_REFUSED', rolloutOutcome(status, 'os').text, hint, { needsRetry: true })
  }
  const { release: target, files } = image
  const policy = { ...DEFAULT_POLICY, window, acceptDowntime: options.acceptDowntime === true }
  const latest = osRolloutOf(status)
  const planned: PlannedUpgrade = { target, policy, files, latest, order: [], source: null, signature: null }
  const running = new Set(status.nodes.map(({ os }) => os.version ?? 'unknown'))
  const reboots = window === null ? '' : `, with reboots in ${window}`
  return {
    lines: [`image: ${[...running].join(', ')} → ${target.version}${reboots}`],
    check: () => dryRun(planned, options, context),
    async send() {
      const { images } = await resolveTarget(planned, options, context)
      const resolved = { ...planned, target: { ...target, images } }
      const { changed } = await startUpgrade(resolved, null, options, context)
      return changed ? 'image' : null
    },
  }
}
