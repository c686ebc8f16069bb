/** Checks which PersistentVolumes and pods volume jobs may touch. */
import { describe, expect, it, vi } from 'vitest'
import type { StoredObject } from '../../../sim/volumes/kubernetes.ts'
import { reserveVolume } from '../../../src/features/volumes/backup-server/reserve-volume.ts'
import { volumePathSchema } from '../../../src/features/volumes/calls.ts'
import { RESERVED_ANNOTATION } from '../../../src/features/volumes/core/reservation.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { podsUsing, stopPods } from '../../../src/features/volumes/kubernetes/pods.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { defined } from '../../defined.ts'
import { specWithClaim } from '../../host/observe/health/kubernetes.ts'
import { CLAIM } from './backup-fixtures.ts'
import { type IdleServer, idleServer, orderOf, TILL } from './idle-server.ts'

type Prepare = (cluster: IdleServer) => void

const SPEC = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
const HOST_PATH = { local: undefined, hostPath: { path: '/var/log' } }

const volumeWith =
  (spec: object, annotations: object = {}): Prepare =>
  ({ kubernetes }) => {
    const volume: StoredObject = {
      metadata: { ...TILL.metadata, annotations },
      spec: { ...TILL.spec, ...spec },
    }
    kubernetes.put('persistentvolumes', volume)
  }
const withoutClaim: Prepare = ({ kubernetes }) => kubernetes.objects.delete('persistentvolumeclaims/till')
const reserved =
  (spec: object = {}, digest = sha256Hex(JSON.stringify(SPEC))): Prepare =>
  (cluster) => {
    withoutClaim(cluster)
    volumeWith(spec, { [RESERVED_ANNOTATION]: digest })(cluster)
  }

function serverAfter(steps: readonly Prepare[]) {
  const cluster = idleServer()
  for (const step of steps) step(cluster)
  return cluster.server
}

describe('the inventory', () => {
  it('gives a reserved directory only to its claim, while the temporary claim is still terminating', async () => {
    const { api } = serverAfter([reserved(), (c) => c.putClaim('till', { name: 'muster-restore' })])

    const { directories } = await readInventory(api)

    expect(new Set(directories.map(({ claim }) => claim))).toEqual(new Set([CLAIM]))
  })

  it.for<[string, ...Prepare[]]>([
    ['it belongs to the driver nfs', volumeWith({ csi: { driver: 'nfs' } })],
    ['it is a block device', volumeWith({ volumeMode: 'Block' })],
    ['it is a hostPath', volumeWith(HOST_PATH)],
    ['it is not a directory on one machine', volumeWith({ nodeAffinity: undefined })],
    ['it is not a directory on one machine', volumeWith({ local: undefined })],
    ['no claim uses it', withoutClaim],
    [
      'no claim uses it',
      reserved(),
      (c) =>
        c.kubernetes.put('persistentvolumeclaims', {
          metadata: TILL.spec.claimRef,
          spec: { volumeName: 'other' },
        }),
    ],
  ])('skips a volume if %s (%#)', async ([why, ...steps]) => {
    expect(await readInventory(serverAfter(steps).api)).toMatchObject({
      volumes: [],
      skippedVolumes: [{ why }],
    })
  })

  it('lists a hostPath volume that a provisioner has created', async () => {
    const { api } = serverAfter([volumeWith(HOST_PATH, { 'pv.kubernetes.io/provisioned-by': 'local-path' })])
    expect((await readInventory(api)).volumes).toMatchObject([{ claim: CLAIM }])
  })

  it('lists a reserved volume, without backups and not as deleted', async () => {
    const { api } = serverAfter([reserved(), (cluster) => cluster.putRecord({})])
    expect(await readInventory(api)).toMatchObject({ volumes: [{ policy: { method: null } }], deleted: [] })
  })

  it('lists a volume whose job has outlived its claim, also as deleted', async () => {
    const { api } = serverAfter([withoutClaim, (cluster) => cluster.putRecord({ order: orderOf() })])
    expect(await readInventory(api)).toMatchObject({
      volumes: [{ claim: CLAIM }],
      deleted: [{ claim: CLAIM }],
    })
  })
})

describe('a rollback', () => {
  const reserve = (steps: readonly Prepare[], machine: string | null = 'd', spec: object = {}) =>
    reserveVolume(
      serverAfter(steps),
      { claim: CLAIM, spec: { ...SPEC, ...spec }, machine },
      AbortSignal.abort(),
    )
  const ofOtherClaim = volumeWith({ claimRef: { namespace: 'shop', name: 'other' } })

  it.for<[string, string, ...Prepare[]]>([
    ['has-data', 'exists'],
    [
      'terminating',
      'is being deleted',
      (c) => c.putClaim('till', { deletionTimestamp: '2026-01-01T00:00:00Z' }),
    ],
    ['has-data', 'has a volume that an operator has prepared', withoutClaim],
    ['empty', 'has a reserved volume', reserved()],
    [
      'empty',
      'has a reserved volume whose restore has not ended',
      reserved(),
      (c) => c.putRecord({ isEstablished: true, order: orderOf() }),
    ],
    ['empty', 'has a reserved volume whose restore has failed', reserved(), (c) => c.putRecord({})],
    [
      'has-data',
      'has a reserved volume that is restored',
      reserved(),
      (c) => c.putRecord({ isEstablished: true }),
    ],
  ])('finds the state %s, and provisions nothing, if the claim %s', async ([state, , ...steps]) => {
    expect(await reserve(steps)).toBe(state)
  })

  it.for<[string, Prepare]>([
    ['the deleted claim', volumeWith({ claimRef: { ...TILL.spec.claimRef, uid: 'deleted' } })],
    ['another claim', ofOtherClaim],
  ])('does not count the volume of %s', async ([, step]) => {
    expect(await reserve([withoutClaim, step], null)).toBe('no-volume')
  })

  it('counts the volume that the claim names', async () => {
    expect(await reserve([withoutClaim, ofOtherClaim], null, { volumeName: 'pvc-till' })).toBe('has-data')
  })

  it.for<[string, string, object, string]>([
    ['its former machine', 'd', {}, ''],
    ['another machine if the former one is unreachable', 'a', {}, 'd'],
    ['another machine if the former one is not ready', 'a', { d: { ready: false } }, ''],
    ['no cordoned machine', 'b', { a: { isCordoned: true } }, 'd'],
    ['no tainted machine', 'b', { a: { taints: [{ effect: 'NoSchedule' }] } }, 'd'],
  ])('reserves a new volume on %s', async ([, node, nodes, unreachable]) => {
    const cluster = idleServer()
    const { kubernetes, server, state } = cluster
    withoutClaim(cluster)
    volumeWith({ claimRef: { namespace: 'kube-system', name: 'temporary' } })(cluster)
    cluster.setUnreachable(unreachable)
    Object.assign(state, { nodes })

    // The provisioner binds the temporary claim at the second poll.
    let polls = 0
    vi.spyOn(server.clock, 'sleep').mockImplementation(async () => {
      const { metadata } = defined(
        [...kubernetes.objects].find(([key]) => key.includes('muster-restore-')),
      )[1]
      expect(metadata.annotations).toMatchObject({ 'volume.kubernetes.io/selected-node': node })
      if (++polls === 2)
        kubernetes.put('persistentvolumeclaims', {
          metadata,
          spec: { volumeName: 'pvc-till' },
          status: { phase: 'Bound' },
        })
    })
    const { signal } = new AbortController()
    expect(await reserveVolume(server, { claim: CLAIM, spec: SPEC, machine: 'd' }, signal)).toBe('empty')
    expect([...kubernetes.objects.values()]).toMatchObject([{ spec: { claimRef: TILL.spec.claimRef } }])
  })

  it('refuses a volume that was reserved for another size or class', async () => {
    await expect(reserve([reserved({}, 'other')])).rejects.toThrow('an unfinished rollback')
  })
})

it.for([
  ['uses the claim', 'till', 'Running', 1],
  ['uses another claim', 'other', 'Running', 0],
  ['has finished', 'till', 'Succeeded', 0],
] as const)('a volume job stops a pod only if it can write: the pod %s', async ([, claim, phase, count]) => {
  const { kubernetes, server } = idleServer()
  kubernetes.put('pods', {
    metadata: { name: 'app', namespace: 'shop' },
    spec: specWithClaim(claim),
    status: { phase },
  })
  expect(await podsUsing(server.api, CLAIM)).toHaveLength(count)
})

it.for([
  ['by an eviction on a reachable machine', true, {}, [{ kind: 'Eviction' }]],
  ['only once on a reachable machine', true, { deletionTimestamp: '2026-01-01T00:00:00Z' }, []],
  ['by force on an unreachable machine', false, {}, [{ gracePeriodSeconds: 0 }]],
] as const)('a volume job stops a pod %s', async ([, isAlive, metadata, writes]) => {
  const { server, putPod } = idleServer()
  const request = vi.spyOn(server.api, 'request')
  putPod('d', metadata)
  expect(await stopPods(server.api, await podsUsing(server.api, CLAIM), () => isAlive)).toBeNull()
  expect(request.mock.calls.flatMap(([method, , body]) => (method === 'GET' ? [] : [body]))).toMatchObject(
    writes,
  )
})

it.for([
  ['mounts it for writing', { name: 'data' }, 'app'],
  ['mounts it read-only', { name: 'data', readOnly: true }, undefined],
  ['mounts another volume', { name: 'other' }, undefined],
] as const)(
  'a dump runs in a container only if it can write to the volume: it %s',
  async ([, mount, writer]) => {
    const { kubernetes, server } = idleServer()
    const spec = { ...specWithClaim('till'), containers: [{ name: 'app', volumeMounts: [mount] }] }
    kubernetes.put('pods', {
      metadata: { name: 'app', namespace: 'shop' },
      spec,
      status: { phase: 'Running' },
    })
    expect((await podsUsing(server.api, CLAIM))[0]?.writer?.container).toBe(writer)
    expect((await podsUsing(server.api, CLAIM, 'sidecar'))[0]?.writer).toBeNull()
  },
)

it('a machine accepts only an absolute path other than the root as a volume’s directory', () => {
  const paths = ['/storage/till', 'storage/till', '/', '/storage/..']
  expect(paths.filter((path) => volumePathSchema.safeParse(path).success)).toEqual(['/storage/till'])
})
