/** The server a of `backup-fixtures.ts` on a fake Kubernetes API. It runs no jobs, so a test sees only its decisions. */
import { isAbsolute } from 'node:path'
import { FakeKubernetes } from '../../../sim/volumes/kubernetes.ts'
import { nodeObjectOf, pathStateOf } from '../../../sim/volumes/targets.ts'
import type { BackupServer } from '../../../src/features/volumes/backup-server/backup-server.ts'
import type { FoundBackups } from '../../../src/features/volumes/core/listing.ts'
import {
  recordSchema,
  type StoredVolumeRequest,
  type VolumeRecord,
} from '../../../src/features/volumes/core/record.ts'
import { recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { localVolume, specWithClaim } from '../../host/observe/health/kubernetes.ts'
import { backupOn, viewOf } from './backup-fixtures.ts'

export const TILL = localVolume('till', 'd')
export const TILL_PATH = TILL.spec.local.path

/** A restore of the volume on d that has not yet stopped the app. */
export const orderOf = (changes: Partial<StoredVolumeRequest> = {}): StoredVolumeRequest => ({
  id: '00000000-0000-4000-8000-000000000001',
  kind: 'restore',
  step: 'prepare',
  by: 'b',
  at: 0,
  cluster: 'ours',
  to: 'd',
  snapshot: null,
  object: TILL,
  progress: 'copying',
  ...changes,
})

export const outcomeOf = (id: string, ok = true) => ({ id, ok, message: 'it has ended', hint: '' })

/** Starts with the claim shop/till, whose volume is on d. */
export function idleServer() {
  const kubernetes = new FakeKubernetes()
  const state = {
    view: viewOf('a'),
    found: { backups: [backupOn('b', 1)], silent: [] } as FoundBackups,
    /** Changes to the Kubernetes Nodes, by name. */
    nodes: {} as Record<string, object>,
    /** Runs before each peer call, such as `backups`, and before each API request, such as `GET /api/v1/…`. */
    before: (_call: string): void => undefined,
  }

  const server = {
    view: () => state.view,
    clock: { now: () => state.view.now, monotonic: () => 0, sleep: async () => undefined },
    log: () => undefined,
    localStore: { locationName: () => 'a' },
    placements: { epoch: () => 1, local: async () => new Map() },
    api: {
      async request(method: string, path: string, body: unknown) {
        state.before(`${method} ${path}`)
        if (path.startsWith('/api/v1/nodes?')) {
          return JSON.stringify({
            items: [...'abcd'].map((name) => nodeObjectOf({ name, ...state.nodes[name] })),
          })
        }
        return JSON.stringify(kubernetes.handle(method, path, body))
      },
      nodes: async () =>
        [...'abcd'].map((name) => ({
          name,
          ready: true,
          isCordoned: false,
          taints: [],
          ...state.nodes[name],
        })),
    },
    async call(_peer: unknown, name: string, request: { paths: string[] }) {
      state.before(name)
      if (name === 'paths') {
        if (!request.paths.every(isAbsolute)) throw new Error('the request is invalid')
        return request.paths.map(pathStateOf)
      }
      if (name === 'directories') return { setAside: [{ path: `${TILL_PATH}.aside` }], unclaimed: [] }
      return name === 'backups' ? state.found : null
    },
  } as unknown as BackupServer

  const cluster = {
    kubernetes,
    server,
    state,
    setUnreachable(names: string): void {
      state.view = viewOf('a', {}, names)
    },
    putClaim(name: string, metadata: object = {}): void {
      kubernetes.put('persistentvolumeclaims', {
        metadata: { name, namespace: 'shop', ...metadata },
        spec: { volumeName: `pvc-${name}` },
      })
    },
    putPod(nodeName: string | undefined, metadata: object = {}): void {
      kubernetes.put('pods', {
        metadata: { name: 'till', namespace: 'shop', ...metadata },
        spec: { nodeName, ...specWithClaim('till') },
      })
    },
    putRecord(fields: Partial<VolumeRecord>, name = 'till'): void {
      const record = { volume: `pvc-${name}`, claim: `shop/${name}`, cluster: 'ours', since: 0, ...fields }
      kubernetes.put('configmaps', {
        metadata: { name: recordName(record.volume) },
        data: { record: JSON.stringify(record) },
      })
    },
    record(): VolumeRecord | null {
      const text = kubernetes.objects.get(`configmaps/${recordName('pvc-till')}`)?.data?.record
      return text === undefined ? null : recordSchema.parse(JSON.parse(text))
    },
  }
  kubernetes.put('persistentvolumes', TILL)
  cluster.putClaim('till')
  return cluster
}
export type IdleServer = ReturnType<typeof idleServer>
