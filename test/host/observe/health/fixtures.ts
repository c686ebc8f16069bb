/** Health reports of apps, and of a cluster whose first machine has an almost full disk. */
import type { AppHealth, ClusterHealth } from '../../../../src/core/status/health.ts'
import { readyStatus } from '../../api/fixtures.ts'

export const STOCK: AppHealth = {
  kind: 'Deployment',
  namespace: 'shop',
  name: 'stock',
  ready: 1,
  wanted: 1,
  why: null,
}
export const TILL_DOWN: AppHealth = { ...STOCK, name: 'till', ready: 0, why: 'cannot get its image' }

export const healthOf = (...apps: AppHealth[]): ClusterHealth => ({
  apiVersion: 'muster/v1',
  machines: [{ id: readyStatus().self.id, load: 0.2, memory: 0.5, disks: [{ path: '/var', used: 0.97 }] }],
  apps,
  backup: { at: '2026-01-02T00:04:05.678Z' },
})
