import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { AppChange } from '../../../src/features/apps/cli/compute-change.ts'
import { findReturningClaims } from '../../../src/features/apps/cli/returning-claims.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../../../src/features/volumes/api.ts'
import {
  planClaimRestores,
  type RestoreOptions,
  type ReturningClaims,
  restoreClaims,
} from '../../../src/features/volumes/cli/claim-restore.ts'
import type { FoundBackups, VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { lastBackupOf, type ReservationState } from '../../../src/features/volumes/core/reservation.ts'
import type { LocatedSnapshot } from '../../../src/features/volumes/core/snapshots.ts'

const CLAIM = 'shop/till'
const SPEC = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }

const backup = (at: number, more: Partial<LocatedSnapshot> = {}): LocatedSnapshot => ({
  id: 'a'.repeat(64),
  at,
  kind: 'consistent',
  bytes: 5e6,
  machine: 'rack-2',
  volume: 'pvc-1',
  cluster: 'ours',
  server: 'b',
  store: 'server',
  place: 'rack-3',
  ...more,
})

describe('the last backup of a deleted claim', () => {
  it('is the newest one of this cluster, even if the claim was recreated before', () => {
    const backups = [backup(1), backup(2, { volume: 'pvc-2' }), backup(3, { cluster: 'drill' })]
    expect(lastBackupOf(backups, 'ours')).toEqual({ backup: backups[1], doubt: null })
  })

  it.each<[string, Partial<LocatedSnapshot>]>([
    ['almost empty', { bytes: 4_096, baseline: 5e6 }],
    ['almost empty', { bytes: 4_096, volume: 'pvc-2' }],
    ['inconsistent', { kind: 'unfit' }],
  ])('is doubtful if it is %s: %j', (doubt, more) => {
    expect(lastBackupOf([backup(1), backup(2, more)], 'ours')?.doubt).toContain(doubt)
  })

  it('is doubtful if only another cluster has backups', () => {
    expect(lastBackupOf([backup(1)], 'new')?.doubt).toContain('another cluster')
  })
})

describe('the claims that a rollback may create', () => {
  const claim = (name: string, annotations = {}) => ({ metadata: { name, annotations }, spec: SPEC })
  const pvc = (name: string, annotations = {}) => ({
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    ...claim(name, annotations),
  })
  const statefulSet = (more: object = {}) => ({
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: { name: 'db', namespace: 'shop' },
    spec: { replicas: 2, volumeClaimTemplates: [claim('data')], ...more },
  })
  const find = (objects: object[], added: AppChange['added'] = null) =>
    findReturningClaims({
      target: { text: objects.map((object) => JSON.stringify(object)).join('\n---\n') },
      added,
    } as never)
  const names = (...args: Parameters<typeof find>) => find(...args).claims.map(({ claim }) => claim)

  it('include those of a StatefulSet, but none whose backups are disabled', () => {
    const objects = [
      pvc('till'),
      pvc('cache', { 'muster.dev/backup': 'none' }),
      statefulSet({ ordinals: { start: 1 } }),
    ]
    expect(names(objects)).toEqual(['default/till', 'shop/data-db-1', 'shop/data-db-2'])
  })

  it('keep their selector, so that no other hand-written volume is restored into', () => {
    const spec = { ...SPEC, selector: { matchLabels: { disk: 'till' } } }
    expect(find([{ ...pvc('till'), spec }]).claims).toMatchObject([{ spec }])
  })

  it('exclude those of existing objects, unless a StatefulSet deletes claims when it is scaled down', () => {
    const added = [{ group: '', kind: 'PersistentVolumeClaim', namespace: 'default', name: 'new' }]
    expect(names([pvc('till'), pvc('new'), statefulSet()], added)).toEqual(['default/new'])
    expect(
      names([statefulSet({ persistentVolumeClaimRetentionPolicy: { whenScaled: 'Delete' } })], []),
    ).toHaveLength(2)
  })

  it('are unknown for a custom resource, and for a removed chart that cannot be rendered', () => {
    const database = {
      apiVersion: 'postgresql.cnpg.io/v1',
      kind: 'Cluster',
      metadata: { name: 'db', namespace: 'shop' },
    }
    expect(find([database, pvc('till')]).unknownOwners).toEqual([
      { namespace: 'shop', description: 'the Cluster db' },
    ])

    const chart = { rendered: null, release: { namespace: 'shop', rendered: null } }
    expect(
      findReturningClaims({ name: 'till', target: { chart }, added: null } as never).unknownOwners,
    ).toHaveLength(1)
  })
})

describe('the restore before a rollback', () => {
  const RETURNING: ReturningClaims = {
    claims: [{ claim: CLAIM, spec: SPEC }],
    definedVolumes: [],
    unknownOwners: [],
  }
  let state: ReservationState
  let found: FoundBackups
  let runningJob: { id: string; progress: string } | null
  let outcome: { id: string; ok: boolean; message: string; hint: string } | null
  let succeeds: boolean
  let orders: Partial<VolumeRequest>[]
  let notes: string[]

  const volumeRoutes = {
    volumeBackups: async () => ({ ok: true, ...found }),
    deletedClaims: async () => ({ ok: true, claims: [CLAIM, 'shop/db-1'] }),
    async orderVolume(request: VolumeRequest) {
      orders.push(request)
      runningJob = { id: 'new', progress: 'beginning' }
      return { ok: true, id: 'new' }
    },
    /** A job ends after it has been listed once. */
    async localVolumes() {
      const volumes = [{ claim: CLAIM, order: runningJob, outcome }]
      if (runningJob !== null)
        outcome = { id: runningJob.id, ok: succeeds, message: 'the disk is full', hint: '' }
      if (outcome?.ok) state = 'has-data'
      runningJob = null
      return { ok: true, volumes }
    },
  }
  const claimRoutes = {
    async reserveVolume({ machine }: { machine: string | null }) {
      if (machine !== null && state === 'no-volume') state = 'empty'
      return { ok: true, state }
    },
  }
  const routes = new Map<object, object>([
    [VOLUME_ROUTES, volumeRoutes],
    [CLAIM_ROUTES, claimRoutes],
  ])
  const client = {
    routes: (table: object) => routes.get(table),
    status: async () => ({ cluster: { id: 'ours' } }),
  }
  const context = { connect: () => client, printNote: (note: string) => notes.push(note) } as never

  const restore = async (options: RestoreOptions = {}, returning = RETURNING): Promise<void> =>
    restoreClaims(await planClaimRestores(returning, options, context), options, context)

  beforeEach(() => {
    state = 'no-volume'
    found = { backups: [backup(1), backup(2)], silent: [] }
    runningJob = null
    outcome = null
    succeeds = true
    orders = []
    notes = []
  })

  it('chooses a moment of which all claims that were backed up together have a backup', async () => {
    const [first, second] = [backup(1, { moment: 'first' }), backup(2, { moment: 'second' })]
    const listings = [[first, second], [first], [backup(3)]]
    const claims = [CLAIM, 'shop/log', 'shop/other'].map((claim) => ({ claim, spec: SPEC }))
    const spy = vi.spyOn(volumeRoutes, 'volumeBackups')
    for (const backups of listings) spy.mockResolvedValueOnce({ ok: true, backups, silent: [] })

    const restores = await planClaimRestores({ ...RETURNING, claims }, {}, context)
    expect(restores.map((planned) => planned.backup.at)).toEqual([1, 1, 3])
  })

  it('restores the last backup, and does nothing when it is repeated', async () => {
    await restore()
    await restore()
    expect(orders).toEqual([{ kind: 'restore', claim: CLAIM, at: 2 }])
  })

  it('waits for the job of a killed command instead of starting another', async () => {
    state = 'empty'
    runningJob = { id: 'old', progress: 'beginning' }
    await restore()
    expect([orders, state]).toEqual([[], 'has-data'])
  })

  it('leaves alone a volume that the manifest defines, because its directory was never deleted', async () => {
    await restore({}, { ...RETURNING, definedVolumes: ['pvc-1'] })
    expect(state).toBe('no-volume')
  })

  describe.each<[string, () => unknown]>([
    ['it has no backup', () => (found = { backups: [], silent: [] })],
    ['the disk is full', () => (succeeds = false)],
    ['has not finished deleting', () => (state = 'terminating')],
    ['could not be listed', () => (found = { ...found, silent: [{ name: 'rack-1', why: 'it is off' }] })],
    ['almost empty', () => (found = { backups: [backup(2, { bytes: 0, baseline: 5e6 })], silent: [] })],
  ])('if “%s”', (reason, arrange) => {
    beforeEach(() => void arrange())

    it('fails', async () => {
      await expect(restore()).rejects.toMatchObject({
        message: expect.stringMatching(`${CLAIM}.*${reason}`),
        hint: expect.stringContaining('--allow-empty-volumes'),
      })
    })

    it('only warns with --allow-empty-volumes', async () => {
      await restore({ allowEmptyVolumes: true })
      expect(notes.at(-1)).toMatch(new RegExp(`^warning: .*${reason}`))
    })
  })

  it('needs no backup of a volume that the app defines itself, such as an NFS share', async () => {
    found = { backups: [], silent: [] }
    const claims = [{ claim: CLAIM, spec: { ...SPEC, volumeName: 'share' } }]
    await restore({}, { ...RETURNING, claims, definedVolumes: ['share'] })
    expect([state, orders]).toEqual(['no-volume', []])
  })

  it('fails if an operator may recreate another deleted claim of the namespace', async () => {
    const withOwnerIn = (namespace: string) => ({
      ...RETURNING,
      unknownOwners: [{ namespace, description: 'the Cluster db' }],
    })
    await expect(restore({}, withOwnerIn('shop'))).rejects.toThrow('whether the deleted shop/db-1 would')
    await restore({}, withOwnerIn('office'))
  })

  it('takes a fleet’s claim for a new one only if it has no backup', async () => {
    const { backups } = found
    found = { backups: [], silent: [] }
    await restore({ mayBeNew: true })
    expect(state).toBe('no-volume')

    found = { backups, silent: [] }
    await restore({ mayBeNew: true })
    expect(state).toBe('has-data')
  })
})
