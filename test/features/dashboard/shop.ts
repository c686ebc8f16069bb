/** A k3s cluster with apps and volumes in every state that the dashboard distinguishes. */
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import type { StatusDocument } from '../../../src/core/status/status.ts'
import { listingSchema, type VolumeListing } from '../../../src/features/volumes/core/listing.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { healthOf, STOCK, TILL_DOWN } from '../../host/observe/health/fixtures.ts'

const minutesBefore = (now: Date, minutes: number): number => now.getTime() - minutes * 60_000

export function shopStatus(): StatusDocument {
  const { cluster, distribution, ...status } = readyStatus()
  return {
    ...status,
    cluster: { ...cluster, address: { address: '192.0.2.10', holder: 'rack-1' } },
    distribution: { ...distribution, kind: 'k3s', version: 'v1.36.1+k3s1' },
  }
}

export const shopHealth = (now: Date): ClusterHealth => ({
  ...healthOf(
    { ...TILL_DOWN, endpoints: ['http://192.0.2.10/till'] },
    {
      ...STOCK,
      endpoints: [
        'https://stock.shop.example/',
        'https://back-office.branch-12.shop.example/inventory/reports',
      ],
    },
    { ...STOCK, name: 'menu', wanted: 2, why: 'it is starting', endpoints: ['http://192.0.2.10:8080/'] },
    { ...STOCK, name: 'orders', endpoints: ['192.0.2.10:5432/TCP'] },
    { ...STOCK, name: 'importer', ready: 0, wanted: 0 },
    { ...STOCK, name: 'coredns', namespace: 'kube-system' },
  ),
  backup: { at: new Date(minutesBefore(now, 40)).toISOString() },
  remarks: {
    unanswered: [],
    risks: ['rack-1 alone runs shop/stock with its volume'],
    volumes: 6,
    saved: { count: 4, oldest: [{ claim: 'shop/stock', at: minutesBefore(now, 12) }] },
    protection: {
      count: 4,
      onOtherServer: 4,
      offSite: 1,
      weakest: [{ claim: 'shop/stock', otherServer: 'rack-2', offSiteAt: 0 }],
    },
  },
})

export function shopVolumes(now: Date): VolumeListing {
  const place = 's3://shop-backups/muster'
  const volume = {
    machine: 'rack-1',
    isAlive: true,
    path: '/data',
    isScheduled: true,
    backup: { at: minutesBefore(now, 12), kind: 'consistent', bytes: 1, pausedMs: 0, misfit: null },
    places: ['rack-2'],
    problems: [],
    order: null,
    outcome: null,
  }
  return listingSchema.parse({
    volumes: [
      { ...volume, claim: 'shop/stock', offSite: { place, at: minutesBefore(now, 72) } },
      { ...volume, claim: 'shop/till', offSite: null },
      { ...volume, claim: 'shop/orders', offSite: null, places: ['rack-2', place] },
      { ...volume, claim: 'shop/cache', offSite: null, backup: null, places: [], isScheduled: false },
    ],
    unsaved: [{ name: 'shop/photos', why: 'it is not a local volume' }],
  })
}
