/**
 * Stores the previous k3s or k0s settings for a later rollback, because the cluster's plan keeps them only until the
 * rollout of the new settings ends.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { kubernetesSettingsSchema, needsRollout, withSharedOf } from '../../core/kubernetes/settings.ts'
import { fromOldKubernetes } from '../../core/old-formats/settings.ts'
import { guarded } from '../../core/status/guard.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { pollEvery } from '../base/shared-timer.ts'
import type { PlanSettings } from './view.ts'

const POLL_MS = 1_000

const storedSchema = kubernetesSettingsSchema.transform(fromOldKubernetes)
const rememberedSchema = z.strictObject({
  now: storedSchema,
  before: storedSchema.nullable(),
})
type Remembered = z.infer<typeof rememberedSchema>

interface SettingsBefore {
  known(): PlanSettings | null
  stop(): Promise<void>
}

/**
 * Watches the cluster's k3s or k0s settings, and stores the previous settings on disk for a later rollback.
 * @param planned returns the plan's settings, which include the previous ones (`before`) only during a rollout
 */
export function trackPreviousSettings(
  stateDirectory: string,
  planned: () => PlanSettings | null,
  onError: (error: unknown) => void,
): SettingsBefore {
  const file = join(stateDirectory, 'settings-before.json')
  // Load the previous Kubernetes settings. If the file is missing or invalid, they cannot be rolled back to.
  let remembered: Remembered | null = readJsonFile(file, rememberedSchema)
  let seen = -1
  /** Serializes writes to the settings file. */
  const writes = new SerialQueue()

  const recordChange = (): void => {
    const plan = planned()
    if (plan === null || plan.index === seen) return
    seen = plan.index
    // During a rollout, record the settings from before it. The rollout may fail, and a later rollback must not return
    // to settings that never worked.
    const k3s = plan.before ?? plan.settings.k3s
    if (k3s === null) return
    if (remembered !== null && !needsRollout(remembered.now, k3s)) return
    remembered = { now: k3s, before: remembered?.now ?? null }
    const text = `${JSON.stringify(remembered)}\n`
    writes.run(() => writeDurably(file, text, 0o600)).catch(onError)
  }

  const end = pollEvery(POLL_MS, () =>
    guarded((_part, error) => onError(error), 'settings', recordChange, undefined),
  )
  return {
    known: () => {
      recordChange()
      const plan = planned()
      if (plan === null) return null
      const before = plan.before ?? remembered?.before ?? null
      // A rollback restores the previous settings but keeps the current manifests. Reverting a manifest would delete
      // the Kubernetes objects that were added to it since.
      return { ...plan, before: before && withSharedOf(before, plan.settings.k3s) }
    },
    stop: async () => {
      end()
      await writes.idle()
    },
  }
}
