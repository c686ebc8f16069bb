import { expect, it, onTestFinished, vi } from 'vitest'
import {
  awaitsFinalBackup,
  backupsOfFreshVolume,
  claimsDeletedWith,
} from '../../../src/features/volumes/core/claims.ts'
import { parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import {
  type ClusterView,
  type LocalVolume,
  recordSchema,
} from '../../../src/features/volumes/core/record.ts'
import type { Snapshot } from '../../../src/features/volumes/core/snapshots.ts'
import { FinalBackups } from '../../../src/features/volumes/final-backups.ts'
import { findParents, readAncestors, readClaims } from '../../../src/features/volumes/kubernetes/claims.ts'
import { apiOf, localVolume } from '../../host/observe/health/kubernetes.ts'

const volumeWith = (outcome: { id: string; ok: boolean } | null): LocalVolume => ({
  name: 'new',
  claim: 'shop/books',
  machine: 'rack-1',
  path: '/books',
  policy: parseBackupPolicy({}),
  object: {},
  record: recordSchema.parse({
    volume: 'new',
    claim: 'shop/books',
    cluster: 'c',
    since: 0,
    outcome: outcome && { ...outcome, message: '', hint: '' },
  }),
})

it.for([
  ['is lost if the PVC itself', 'PersistentVolumeClaim', 'shop', 'books', true],
  ['survives if a same-named PVC elsewhere', 'PersistentVolumeClaim', null, 'books', false],
  ['is lost if its namespace', 'Namespace', null, 'shop', true],
  ['is lost if the database’s HelmChart', 'HelmChart', 'kube-system', 'till', true],
  ['is lost if the custom resource that owns the database', 'Cluster', 'shop', 'db', true],
  ['is lost if the database’s CRD', 'CustomResourceDefinition', null, 'clusters.postgresql.cnpg.io', true],
  ['survives if an unrelated Deployment', 'Deployment', 'shop', 'db', false],
] as const)(
  'muster predicts that the data in a database’s PVC %s is deleted',
  async ([_, kind, namespace, name, isDeleted]) => {
    const ownerReferences = [{ apiVersion: 'postgresql.cnpg.io/v1', kind: 'Cluster', name: 'db' }]
    const metadata = {
      namespace: 'shop',
      name: 'books',
      annotations: { 'meta.helm.sh/release-name': 'till' },
      ownerReferences,
    }
    const claim = {
      namespace: 'shop',
      name: 'books',
      ownerReferences: [{ kind: 'StatefulSet', name: 'books' }],
    }
    const api = {
      request: async (_: string, path: string) =>
        JSON.stringify({ items: [{ metadata: path.includes('statefulsets') ? metadata : claim }] }),
    }
    const ancestors = await readAncestors(api)
    const claims = (await readClaims(api)).map((each) => ({ ...each, parents: findParents(each, ancestors) }))
    expect(claimsDeletedWith([{ kind, namespace, name }], claims)).toEqual(isDeleted ? ['shop/books'] : [])
  },
)

it('a PVC that is being deleted is kept until its final backup has succeeded, unless an operator has removed its machine', () => {
  const view: ClusterView = {
    cluster: 'c',
    self: '',
    isLeader: true,
    backupIntervalMs: 1,
    now: 0,
    offSiteLocations: [],
    removed: [],
    destinationsWithApp: () => null,
    machines: [{ id: '', name: 'rack-1', address: '', isServer: false, alive: false, isReady: false }],
  }
  const outcomes = [null, { id: 'earlier', ok: true }, { id: 'uid', ok: false }, { id: 'uid', ok: true }]
  expect(outcomes.map((outcome) => awaitsFinalBackup(volumeWith(outcome), 'uid', view))).toEqual([
    true,
    true,
    true,
    false,
  ])
  const without = { ...view, machines: [] }
  expect(awaitsFinalBackup(volumeWith(null), 'uid', without)).toBe(true)
  expect(awaitsFinalBackup(volumeWith(null), 'uid', { ...without, removed: ['rack-1'] })).toBe(false)
})

it('a volume restore ignores the automatic backups of a re-created PVC for an hour, or until a requested job has succeeded', () => {
  const backup = (volume: string, minute: number): Snapshot => ({
    id: '',
    at: minute * 60_000,
    kind: 'consistent',
    bytes: 1,
    machine: '',
    volume,
    cluster: 'c',
  })
  const all = [backup('deleted', 0), backup('new', 5)]
  const now = 10 * 60_000
  expect(backupsOfFreshVolume(all, volumeWith(null), now)).toEqual([backup('new', 5)])
  expect(backupsOfFreshVolume(all.slice(1), volumeWith(null), now)).toEqual([])
  expect(backupsOfFreshVolume([...all, backup('new', 66)], volumeWith(null), now)).toEqual([])
  expect(backupsOfFreshVolume(all, volumeWith(null), 66 * 60_000)).toEqual([])
  expect(backupsOfFreshVolume(all, volumeWith({ id: 'save', ok: true }), now)).toEqual([])
  const record = recordSchema.parse({ ...volumeWith({ id: 'later', ok: false }).record, isEstablished: true })
  expect(backupsOfFreshVolume(all, { name: 'new', record }, now)).toEqual([])
})

it('if a pod has blocked the deletion of a PVC for two minutes, the status reports a problem that names the pod’s machine', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  onTestFinished(() => void vi.useRealTimers())
  const metadata = { namespace: 'shop', name: 'books', deletionTimestamp: '2026-01-01T00:00:00Z' }
  const volumes = [{ name: 'data', persistentVolumeClaim: { claimName: 'books' } }]
  const api = apiOf({
    persistentvolumes: [localVolume('books', 'rack-2')],
    persistentvolumeclaims: [{ metadata: { ...metadata, finalizers: ['muster.dev/final-backup'] } }],
    pods: [{ metadata, spec: { nodeName: 'rack-2', volumes } }],
  })
  const server = {
    api,
    clock: { monotonic: Date.now },
    view: () => ({ backupIntervalMs: 1, removed: [], machines: [{ name: 'rack-2' }] }),
  }
  const status = () => ({ self: { role: 'server', stage: 'ready' }, distribution: { healthy: true } })
  const backups = new FinalBackups(
    { status, distribution: () => ({ kind: 'k3s' }) } as never,
    { withServer: (use: (given: object) => unknown) => use(server) } as never,
  )
  onTestFinished(() => backups.stop())
  await vi.advanceTimersByTimeAsync(100_000)
  expect(backups.problems).toEqual([])
  await vi.advanceTimersByTimeAsync(80_000)
  expect(backups.problems).toMatchObject([{ message: expect.stringContaining('the pod books on rack-2') }])
})
