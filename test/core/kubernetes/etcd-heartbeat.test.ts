import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import {
  allowedHeartbeatIntervals,
  chooseHeartbeatInterval,
  effectiveHeartbeatInterval,
  heartbeatToStore,
  withHeartbeat,
  withoutHeartbeat,
} from '../../../src/core/kubernetes/etcd-heartbeat.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { clusterSettingsSchema } from '../../../src/core/plan/cluster-settings.ts'

const settingsOf = (distribution: ClusterSettings['distribution']): ClusterSettings => ({
  ...CLUSTER,
  distribution,
  k3s: distribution === 'k3s' || distribution === 'k0s' ? defaultKubernetesSettings() : null,
})

describe('automatic tuning of the etcd heartbeat interval', () => {
  test.each([
    ['k0s', 1, 100],
    ['k0s', 80, 100],
    ['k0s', 130, 250],
    ['etcd', 180, 250],
    ['etcd', 300, 500],
    ['k3s', 300, 500],
    ['k3s', 650, 1_000],
    ['k3s', 4_000, 1_000],
  ] as const)(
    'for %s with a latency of %i ms between servers chooses %i ms',
    (kind, longestMs, heartbeatMs) => {
      expect(chooseHeartbeatInterval(kind, longestMs, allowedHeartbeatIntervals(kind)[0] ?? 0)).toBe(
        heartbeatMs,
      )
    },
  )

  test('keeps the current interval while the latency stays between the lower and the upper threshold', async () => {
    expect(chooseHeartbeatInterval('k0s', 95, 250)).toBe(250)
    expect(chooseHeartbeatInterval('k0s', 45, 250)).toBe(100)
    await fc.assert(
      fc.property(fc.nat(2_000), fc.constantFrom('k0s', 'k3s', 'etcd'), (ms, kind) => {
        for (const current of allowedHeartbeatIntervals(kind)) {
          const next = chooseHeartbeatInterval(kind, ms, current)
          expect(chooseHeartbeatInterval(kind, ms, next)).toBe(next)
        }
      }),
    )
  })
})

describe('the automatically tuned etcd heartbeat interval', () => {
  test.each(['k3s', 'k0s', 'etcd'] as const)(
    'can be stored in the cluster settings and read back unchanged if the distribution is %s',
    (kind) => {
      const plain = settingsOf(kind)
      const tuned = withHeartbeat(plain, 1_000)
      expect(effectiveHeartbeatInterval(tuned)).toBe(1_000)
      expect(clusterSettingsSchema.safeParse(tuned).success).toBe(true)
      expect(withoutHeartbeat(tuned)).toEqual(plain)
      expect(heartbeatToStore(plain, allowedHeartbeatIntervals(kind)[0] ?? null)).toBeUndefined()
    },
  )

  test.each([
    { args: ['--etcd-arg=heartbeat-interval=300'] },
    { args: ['--etcd-arg', 'election-timeout=3000'] },
    { env: { ETCD_HEARTBEAT_INTERVAL: '300' } },
    { replaceArgs: true },
  ])('is not applied if the operator overrides etcd’s timing or all k3s arguments, as in %j', (fields) => {
    const k3s = defaultKubernetesSettings()
    const settings = { ...settingsOf('k3s'), k3s: { ...k3s, server: { ...k3s.server, ...fields } } }
    expect(heartbeatToStore(settings, 1_000)).toBeUndefined()
  })
})
