/**
 * Prevents lost updates, in which a command overwrites a change that its sender has not seen (rule 23 of
 * docs/protocol.md). A command can list the values that its sender read (its basis), and is refused if they have
 * changed since, like a request with HTTP's If-Match. The basis is neither signed nor stored, so it works at every
 * format level.
 */

import * as z from 'zod'
import { countSchema } from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { withoutHeartbeat } from '../kubernetes/etcd-heartbeat.ts'
import { manifestListSchema, manifestNameSchema, manifestsOf, sameManifests } from '../kubernetes/settings.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { fromOldSettingsChange } from '../old-formats/settings.ts'
import {
  applySettingsChange,
  buildSettingsChange,
  type CommandAnswer,
  refusedAnswer,
  settingsChangeSchema,
} from './commands.ts'
import type { Plan } from './plan.ts'
import { rolloutOf } from './rollout.ts'

export const basisSchema = z.strictObject({
  /** Settings as `GET /v1/settings` returned them. Null means that the setting was absent. */
  settings: settingsChangeSchema.optional(),
  /** The checksum of an app's manifest, or null if the app did not exist. */
  app: z.strictObject({ name: manifestNameSchema, sha256: z.string().max(64).nullable() }).optional(),
  /** All manifests of the cluster. */
  manifests: manifestListSchema.optional(),
  /** The member that had this name. */
  member: z.strictObject({ name: z.string().max(128), id: z.string().max(128) }).optional(),
  /** The number of the latest OS rollout, or 0 if there was none. */
  osRollout: countSchema.optional(),
})
export type Basis = z.infer<typeof basisSchema>

const outdatedAnswer = (concurrentChange: string): CommandAnswer => ({
  ...refusedAnswer(
    `somebody else ${concurrentChange} in the meantime`,
    'see `muster history`, and run the command again',
  ),
  outdated: true,
})

/** Returns a refusal if the plan no longer matches the basis, and otherwise null. */
export function basisError(plan: Plan, basis: Basis | undefined): CommandAnswer | null {
  if (basis === undefined) return null

  const { manifests, member, osRollout } = basis
  if (manifests && !sameManifests(manifests, manifestsOf(plan.settings.k3s))) {
    return outdatedAnswer('changed an app')
  }
  if (member && plan.members.some(({ name, id }) => name === member.name && id !== member.id)) {
    return outdatedAnswer(`replaced the machine ${member.name}`)
  }
  if (osRollout !== undefined && osRollout !== (rolloutOf(plan, 'image')?.number ?? 0)) {
    return outdatedAnswer('started an OS rollout')
  }

  return settingsBasisError(withoutHeartbeat(settingsOf(plan)), basis)
}

/** Checks the parts of a basis that the cluster settings contain. */
export function settingsBasisError(
  currentSettings: ClusterSettings,
  { settings = {}, app }: Basis,
): CommandAnswer | null {
  if (
    app &&
    app.sha256 !== (manifestsOf(currentSettings.k3s).find(({ name }) => name === app.name)?.sha256 ?? null)
  ) {
    return outdatedAnswer(`changed ${app.name}`)
  }

  const settingsAsRead = applySettingsChange(currentSettings, fromOldSettingsChange(settings))
  const changedNames = Object.keys(
    buildSettingsChange({ readers: [], ...currentSettings }, { readers: [], ...settingsAsRead }),
  )
  if (changedNames.length === 0) return null

  const haveOnlyKeysChanged = changedNames.every((name) => name === 'operators' || name === 'readers')
  return outdatedAnswer(`changed the ${haveOnlyKeysChanged ? 'keys' : 'settings'}`)
}
