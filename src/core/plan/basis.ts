/**
 * Prevents lost updates (rule 23 of docs/protocol.md). A command's basis lists the values that its sender read, like
 * HTTP's If-Match. The basis is neither signed nor stored, so it works at every format level.
 */
import * as z from 'zod'
import { countSchema } from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'
import { withoutHeartbeat } from '../kubernetes/etcd-heartbeat.ts'
import { manifestListSchema, manifestNameSchema, manifestsOf, sameManifests } from '../kubernetes/settings.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { fromOldChange } from '../old-formats/settings.ts'
import { type CommandAnswer, changedSettings, no, settingsChange, settingsChangeSchema } from './commands.ts'
import type { Plan } from './plan.ts'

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

const outdated = (what: string): CommandAnswer => ({
  ...no(`somebody else ${what} in the meantime`, 'see `muster history`, and run the command again'),
  outdated: true,
})

/** Returns a refusal if the plan no longer matches the basis, and otherwise null. */
export function basisError(plan: Plan, basis: Basis | undefined): CommandAnswer | null {
  if (basis === undefined) return null
  const { manifests, member, osRollout } = basis
  if (manifests && !sameManifests(manifests, manifestsOf(plan.settings.k3s))) {
    return outdated('changed an app')
  }
  if (member && plan.members.some(({ name, id }) => name === member.name && id !== member.id)) {
    return outdated(`replaced the machine ${member.name}`)
  }
  if (osRollout !== undefined && osRollout !== (plan.os?.number ?? 0)) {
    return outdated('started an OS rollout')
  }
  return settingsBasisError(withoutHeartbeat(settingsOf(plan)), basis)
}

/** Checks the parts of a basis that the cluster settings contain. */
export function settingsBasisError(
  now: ClusterSettings,
  { settings = {}, app }: Basis,
): CommandAnswer | null {
  if (app && app.sha256 !== (manifestsOf(now.k3s).find(({ name }) => name === app.name)?.sha256 ?? null)) {
    return outdated(`changed ${app.name}`)
  }
  const read = changedSettings(now, fromOldChange(settings))
  const changed = Object.keys(settingsChange({ readers: [], ...now }, { readers: [], ...read }))
  if (changed.length === 0) return null
  const isKeys = changed.every((name) => name === 'operators' || name === 'readers')
  return outdated(`changed the ${isKeys ? 'keys' : 'settings'}`)
}
