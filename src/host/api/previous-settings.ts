/**
 * Stores the previous k3s or k0s settings for a later rollback, because the cluster's plan keeps them only until the
 * rollout of the new settings ends.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { kubernetesSettingsSchema, needsRollout, withManifestsFrom } from '../../core/kubernetes/settings.ts'
import { fromOldKubernetes } from '../../core/old-formats/settings.ts'
import { guarded } from '../../core/status/guard.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { pollEvery } from '../base/shared-timer.ts'
import type { PlanSettings } from './view.ts'

const POLL_INTERVAL_MS = 1_000

const storedSettingsSchema = kubernetesSettingsSchema.transform(fromOldKubernetes)
const settingsFileSchema = z.strictObject({
  now: storedSettingsSchema,
  before: storedSettingsSchema.nullable(),
})
type SettingsFile = z.infer<typeof settingsFileSchema>

interface PreviousSettingsTracker {
  current(): PlanSettings | null
  stop(): Promise<void>
}

/**
 * Watches the cluster's k3s or k0s settings, and stores the previous settings on disk for a later rollback.
 * @param readPlanSettings returns the plan's settings, which include the previous ones (`before`) only during a rollout
 */
export function trackPreviousSettings(
  stateDirectory: string,
  readPlanSettings: () => PlanSettings | null,
  onError: (error: unknown) => void,
): PreviousSettingsTracker {
  const file = join(stateDirectory, 'settings-before.json')
  // Load the previous Kubernetes settings. If the file is missing or invalid, they cannot be rolled back to.
  let stored: SettingsFile | null = readJsonFile(file, settingsFileSchema)
  let lastPlanIndex = -1
  /** Serializes writes to the settings file. */
  const writeQueue = new SerialQueue()

  const recordChange = (): void => {
    const plan = readPlanSettings()
    if (plan === null || plan.index === lastPlanIndex) return
    lastPlanIndex = plan.index

    // During a rollout, record the settings from before it. The rollout may fail, and a later rollback must not return
    // to settings that never worked.
    const k3s = plan.before ?? plan.settings.k3s
    if (k3s === null) return
    if (stored !== null && !needsRollout(stored.now, k3s)) return

    stored = { now: k3s, before: stored?.now ?? null }
    const text = `${JSON.stringify(stored)}\n`
    writeQueue.run(() => writeDurably(file, text, 0o600)).catch(onError)
  }

  const stopPolling = pollEvery(POLL_INTERVAL_MS, () =>
    guarded((_part, error) => onError(error), 'settings', recordChange, undefined),
  )

  return {
    current: () => {
      recordChange()
      const plan = readPlanSettings()
      if (plan === null) return null

      const before = plan.before ?? stored?.before ?? null
      // A rollback restores the previous settings but keeps the current manifests. Reverting a manifest would delete
      // the Kubernetes objects that were added to it since.
      return { ...plan, before: before && withManifestsFrom(before, plan.settings.k3s) }
    },
    stop: async () => {
      stopPolling()
      await writeQueue.idle()
    },
  }
}
