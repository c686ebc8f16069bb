/** The fake Kubernetes objects in these tests follow the schema of Longhorn 1.12. */

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { readLonghornVolumes } from '../../../src/features/longhorn/longhorn-volumes.ts'
import { syncLonghornReplicas } from '../../../src/features/longhorn/synchronous-replicas.ts'
import { volumesToDetach } from '../../../src/features/shutdown/apps.ts'
import { markAsFailed } from '../../../src/host/distribution/failover/mark-failed.ts'
import { UNREACHABLE_TAINT } from '../../../src/host/distribution/failover/movable-pods.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { findUnderReplicatedApps } from '../../../src/host/observe/health/under-replicated-apps.ts'

const metadata = (name: string) => ({ name, namespace: 'shop', resourceVersion: '1', uid: name })
const STATES = { good: { healthyAt: 'then' }, failed: { healthyAt: 'then', failedAt: 'now' }, rebuilding: {} }

/** Builds a Longhorn volume with replicas on rack-1, rack-2 and so on. */
const longhorn = (robustness: string, states: readonly (keyof typeof STATES)[], nodeID = 'rack-1') => ({
  volumes: [
    {
      metadata: metadata('pvc-1'),
      spec: { nodeID },
      status: { robustness, kubernetesStatus: { namespace: 'shop', pvcName: 'till' } },
    },
  ],
  replicas: states.map((state, i) => ({
    metadata: {},
    spec: { volumeName: 'pvc-1', nodeID: `rack-${i + 1}`, ...STATES[state] },
  })),
})
const podWith = (kind: string, claims: readonly string[]) => ({
  metadata: { ...metadata('till-0'), ownerReferences: [{ kind, controller: true }] },
  spec: {
    nodeName: 'rack-1',
    volumes: claims.map((claimName) => ({ persistentVolumeClaim: { claimName } })),
  },
  status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] },
})

function kubernetes(objects: Record<string, object>) {
  const deletions: unknown[] = []
  const request = async (method: string, path: string, body?: object | null) => {
    if (method === 'DELETE') deletions.push(body)
    const found = method === 'GET' ? objects[/([^/?]+)(\?|$)/.exec(path)?.[1] ?? ''] : {}
    if (found === undefined) throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
    return JSON.stringify(Array.isArray(found) ? { items: found } : found)
  }
  return { request, deletions }
}

it('a rollout waits for a degraded Longhorn volume that is in use, but not for a healthy or detached volume', async () => {
  expect(
    await findUnderReplicatedApps(
      kubernetes(longhorn('degraded', ['good', 'failed', 'rebuilding'])),
      [],
      readLonghornVolumes,
    ),
  ).toEqual({
    short: ['the volume shop/till', 'the volume shop/till on rack-2'],
    starting: [],
    rebuilding: ['the volume shop/till (rebuilding on rack-3)'],
    emptyBudgets: [],
  })
  for (const objects of [
    {},
    longhorn('healthy', ['good', 'good']),
    longhorn('unknown', ['good', 'failed'], ''),
  ])
    expect(await findUnderReplicatedApps(kubernetes(objects), [], readLonghornVolumes)).toEqual({
      short: [],
      starting: [],
      rebuilding: [],
      emptyBudgets: [],
    })
})

it.each([
  [
    'the pod of a StatefulSet is moved to another machine',
    'StatefulSet',
    ['till'],
    'good',
    UNREACHABLE_TAINT,
    1,
  ],
  [
    'the pod of a Deployment is moved to another machine',
    'ReplicaSet',
    ['till'],
    'good',
    UNREACHABLE_TAINT,
    1,
  ],
  ['no pod is moved before Kubernetes has noticed the failure', 'ReplicaSet', ['till'], 'good', 'gpu', 0],
  [
    'a pod that also has a local volume is not moved',
    'ReplicaSet',
    ['till', 'local'],
    'good',
    UNREACHABLE_TAINT,
    0,
  ],
  [
    'a pod is not moved if the only healthy replica of its volume is on the failed machine',
    'ReplicaSet',
    ['till'],
    'rebuilding',
    UNREACHABLE_TAINT,
    0,
  ],
  ['a pod owned by a custom resource is not moved', 'Cluster', ['till'], 'good', UNREACHABLE_TAINT, 0],
] as const)(
  'during the failover of a machine with Longhorn volumes, %s',
  async (_, kind, claims, other, key, count) => {
    const api = kubernetes({
      ...longhorn('degraded', ['good', other]),
      'rack-1': { metadata: metadata('rack-1'), spec: { taints: [{ key }] } },
      pods: [podWith(kind, claims)],
    })
    await markAsFailed(
      api,
      { name: 'rack-1', address: '10.86.0.1', hostName: null },
      false,
      readLonghornVolumes,
    )
    expect(api.deletions).toMatchObject(Array(count).fill({ gracePeriodSeconds: 1 }))
  },
)

it('a cluster shutdown waits for the volume of a stopped pod to detach only if the volume is attached to a reachable machine', async () => {
  const objects = {
    volumeattachments: [{ spec: { nodeName: 'rack-1', source: { persistentVolumeName: 'pvc-1' } } }],
    persistentvolumes: [{ metadata: metadata('pvc-1'), spec: { claimRef: metadata('till') } }],
  }
  expect(await volumesToDetach(kubernetes(objects), ['rack-1'])).toEqual(['a volume on rack-1'])
  expect(await volumesToDetach(kubernetes(objects), ['rack-2'])).toEqual([])
  expect(
    await volumesToDetach(kubernetes({ ...objects, pods: [podWith('DaemonSet', ['till'])] }), ['rack-1']),
  ).toEqual([])
})

it('muster sets the synchronous-write attribute (chattr +S) on existing and new Longhorn replica files if the file system supports it', {
  tags: ['root'],
}, async () => {
  const scratch = mkdtempSync('/var/tmp/muster-longhorn-')
  const replicas = join(scratch, 'replicas')
  const sh = async (script: string) => (await execa('sh', ['-ec', script], { cwd: scratch })).stdout
  await sh('mkdir replicas; mount -t ramfs none replicas')
  const syncing = syncLonghornReplicas(() => true, replicas)
  onTestFinished(async () => {
    await syncing.stop()
    await sh('umount replicas')
    rmSync(scratch, { recursive: true })
  })
  const soon = { timeout: 60_000 }
  await expect.poll(syncing.problems, soon).toMatchObject([{ code: 'volume.longhorn-unsynced' }])
  await sh(
    'mkdir -p seed/old; : >seed/old/head; mkfs.ext4 -qd seed disk 16M; umount replicas; mount -o loop disk replicas',
  )
  await expect.poll(() => sh('lsattr replicas/old/head'), soon).toMatch(/^-*S/)
  await expect.poll(syncing.problems, soon).toEqual([])
  mkdirSync(join(replicas, 'new'))
  writeFileSync(join(replicas, 'new/head'), '')
  expect(await sh('lsattr replicas/new/head')).toMatch(/^-*S/)
})
