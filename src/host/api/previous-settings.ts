/**
 * The k3s or k0s settings before the current ones: the plan forgets them after a rollout, but a person may
 * want to go back a week later.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { kubernetesSettingsSchema, needsRollout, withSharedOf } from '../../core/kubernetes/settings.ts'
import { fromOldKubernetes } from '../../core/old-formats/settings.ts'
import { guarded } from '../../core/status/guard.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { pollEvery } from '../base/shared-timer.ts'
import type { PlanSettings } from './view.ts'

const LOOK_MS = 1_000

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

/** @param planned has `before` during a rollout */
export function trackPreviousSettings(
  stateDirectory: string,
  planned: () => PlanSettings | null,
  onError: (error: unknown) => void,
): SettingsBefore {
  const file = join(stateDirectory, 'settings-before.json')
  let remembered = read(file)
  let seen = -1
  /** One at a time: all write the same file. */
  const writes = new SerialQueue()
  const look = (): void => {
    const plan = planned()
    if (plan === null || plan.index === seen) return
    seen = plan.index
    const { k3s } = plan.settings
    // A rollout is under way, and may fail.
    if (k3s === null || plan.before != null) return
    if (remembered !== null && !needsRollout(remembered.now, k3s)) return
    remembered = { now: k3s, before: remembered?.now ?? null }
    const text = `${JSON.stringify(remembered)}\n`
    writes.run(() => writeDurably(file, text, 0o600)).catch(onError)
  }
  const end = pollEvery(LOOK_MS, () => guarded((_part, error) => onError(error), 'settings', look, undefined))
  return {
    known: () => {
      look()
      const plan = planned()
      if (plan === null) return null
      const before = plan.before ?? remembered?.before ?? null
      // Manifests never go back: a former one would delete what the present one has added.
      return { ...plan, before: before && withSharedOf(before, plan.settings.k3s) }
    },
    stop: async () => {
      end()
      await writes.idle()
    },
  }
}

/** Unreadable: there is nothing to go back to. */
function read(file: string): Remembered | null {
  try {
    return rememberedSchema.parse(JSON.parse(readFileSync(file, 'utf8')))
  } catch {
    return null
  }
}
