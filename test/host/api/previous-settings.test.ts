import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { trackPreviousSettings } from '../../../src/host/api/previous-settings.ts'
import type { PlanSettings } from '../../../src/host/api/view.ts'
import { testDirectory } from '../../directories.ts'

let directory: string
let plan: PlanSettings | null
let stops: (() => Promise<void>)[]

beforeEach(() => {
  directory = testDirectory()
  plan = null
  stops = []
})
afterEach(async () => {
  for (const stop of stops) await stop()
})

const version = (name: string): KubernetesSettings => ({ ...defaultKubernetesSettings(), version: name })
const [first, second, third] = ['v1.33.1+k3s1', 'v1.34.1+k3s1', 'v1.35.1+k3s1'].map(version)

function planned(k3s: KubernetesSettings | undefined, before: KubernetesSettings | null = null): void {
  const settings = { distribution: 'k3s', k3s } as ClusterSettings
  plan = { index: (plan?.index ?? 0) + 1, settings, before }
}

function startTracking(): () => KubernetesSettings | null | undefined {
  const { current: known, stop } = trackPreviousSettings(
    directory,
    () => plan,
    (error) => {
      throw error
    },
  )
  stops.push(stop)
  return () => known()?.before
}

it('the cluster settings from before the last change, which a rollback needs, survive a daemon restart', async () => {
  const before = startTracking()
  planned(first)
  expect(before()).toBeNull()
  planned(second)
  expect(before()).toEqual(first)
  await stops[0]?.()
  expect(startTracking()()).toEqual(first)
})

it('a rollback of the cluster settings returns to the last settings that were fully rolled out, and skips those of a halted rollout', () => {
  const before = startTracking()
  planned(first)
  before()
  planned(second, first)
  expect(before()).toEqual(first)
  planned(third, first)
  expect(before()).toEqual(first)
  planned(third)
  expect(before()).toEqual(first)
})

it('the previous cluster settings stay available for a rollback after a plan update that changes no setting', () => {
  const before = startTracking()
  planned(first)
  before()
  planned(second)
  before()
  planned(second)
  expect(before()).toEqual(first)
})

it('a rollback of the cluster settings restores the previous settings but keeps the current app manifests', () => {
  const before = startTracking()
  const shop = (digit: string) => [{ name: 'shop', url: null, sha256: digit.repeat(64) }]
  for (const [settings, digit] of [
    [first, '1'],
    [second, '2'],
    [second, '3'],
  ] as const) {
    planned(settings && { ...settings, manifests: shop(digit) })
    before()
  }
  expect(before()).toEqual({ ...first, manifests: shop('3') })
})

it('a rollback undoes only the last of several changes that an absent agent kept unfinished', () => {
  const before = startTracking()
  planned(first)
  before()
  planned(second, first)
  before()
  planned(third, second)
  before()
  planned(third)
  expect(before()).toEqual(second)
})

it('a rollback still finds the previous settings if they cannot be saved, and the error is reported', async () => {
  mkdirSync(join(directory, 'settings-before.json'))
  const errors: unknown[] = []
  const { current: known, stop } = trackPreviousSettings(
    directory,
    () => plan,
    (error) => errors.push(error),
  )
  planned(first)
  known()
  planned(second)
  const before = known()?.before
  await stop()

  expect(before).toEqual(first)
  expect(errors).toMatchObject([{ code: 'EISDIR' }, { code: 'EISDIR' }])
})
