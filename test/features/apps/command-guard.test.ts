import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { manifestObjects } from '../../../src/config.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { acceptedAnswer } from '../../../src/core/plan/commands.ts'
import type { Stray } from '../../../src/features/apps/app-report.ts'
import { guardAppCommands } from '../../../src/features/apps/command-guard.ts'
import { parseManifestContent, wholeAppPlaceholder } from '../../../src/features/apps/manifest-content.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { putFile, testDirectory } from '../../directories.ts'

const object = (kind: string, name: string, more = '', apiVersion = 'v1'): string =>
  `---\napiVersion: ${apiVersion}\nkind: ${kind}\nmetadata: {name: ${name}, namespace: cafe}\n${more}\n`
const workload = (pod: string): string =>
  object('Deployment', 'till', `spec: {template: {spec: ${pod}}}`, 'apps/v1')
const MENU = object('ConfigMap', 'menu')
const ORDERS = object('PersistentVolumeClaim', 'orders')
const KEY = object('Secret', 'key')
const MOUNTS_ORDERS = workload('{volumes: [{persistentVolumeClaim: {claimName: orders}}]}')
const READS_KEY = workload('{containers: [{env: [{valueFrom: {secretKeyRef: {name: key}}}]}]}')
const crd = (name: string): string => object('CustomResourceDefinition', name, '', 'apiextensions.k8s.io/v1')

interface Circumstances {
  readonly isKubernetesDown?: boolean
  readonly allowUnchecked?: boolean
  readonly strays?: readonly Stray[]
  /** Whether this machine lacks the app's current manifest. */
  readonly lacksManifest?: boolean
}

/** Sends the app "cafe" through the guard as an API client would. `before` is null for a new app. */
async function change(
  before: string | null,
  after: string,
  { isKubernetesDown, allowUnchecked, strays, lacksManifest }: Circumstances = {},
) {
  const directory = testDirectory()
  const fileOf = (text: string) => {
    putFile(join(directory, sha256Hex(text)), text)
    return { url: null, sha256: sha256Hex(text) }
  }
  const k3s = {
    ...defaultKubernetesSettings(),
    manifests: before === null ? [] : [{ name: 'cafe', ...fileOf(before) }],
  }
  const reachKubernetes = async (): Promise<void> => {
    if (isKubernetesDown) throw new Error('connection refused')
  }
  const holdClaimsOf = vi.fn(reachKubernetes)
  const send = vi.fn(async () => acceptedAnswer('done'))
  const guard = guardAppCommands({
    context: {
      content: {
        find: async (sha256: string) =>
          lacksManifest && sha256 !== sha256Hex(after) ? null : join(directory, sha256),
      } as never,
      log: () => undefined,
      settings: () => ({ ...CLUSTER, maxNodes: 9, distribution: 'k3s', k3s }),
    },
    apps: {
      list: async () => [{ name: 'cafe', sha256: '', state: 'applied', reason: null, objects: null, strays }],
      hasLeftovers: async () => (isKubernetesDown ? null : false),
    },
    history: {
      record: reachKubernetes,
      recordOutcomes: reachKubernetes,
      neededArchiveChecksums: async () => null,
    },
    volumes: { holdClaimsOf },
  })
  const by = { who: 'test', why: null, operator: null, allowUnchecked }
  const answer = await guard({ verb: 'manifest', name: 'cafe', file: fileOf(after) }, by, send)
  expect(send).toHaveBeenCalledTimes(answer.ok ? 1 : 0)
  return { ...answer, holdClaimsOf }
}

describe('while Kubernetes is unreachable, the daemon', () => {
  it.for([
    ['drops a claim', MENU + ORDERS],
    ['adds an app that may have leftovers', null],
  ] as const)('refuses a change that %s, unless the client accepts the risk', async ([, before]) => {
    expect(await change(before, MENU, { isKubernetesDown: true })).toMatchObject({
      ok: false,
      message: expect.stringContaining('cannot protect the volumes'),
    })
    expect(await change(before, MENU, { isKubernetesDown: true, allowUnchecked: true })).toMatchObject({
      ok: true,
    })
  })

  it('accepts a change that cannot delete a claim', async () => {
    expect(await change(MENU + ORDERS, ORDERS, { isKubernetesDown: true })).toMatchObject({ ok: true })
  })

  it('assumes that a new app replaces all objects of an earlier app with its name', async () => {
    expect((await change(null, MENU, { isKubernetesDown: true })).holdClaimsOf).toHaveBeenCalledWith(
      wholeAppPlaceholder('cafe'),
    )
  })
})

describe('a manifest change from an API client', () => {
  it.for([
    ['the Namespace of its objects', object('Namespace', 'cafe'), MENU],
    ['a claim that it mounts', ORDERS, MOUNTS_ORDERS],
    [
      'the volume of its claim',
      object('PersistentVolume', 'disk'),
      object('PersistentVolumeClaim', 'orders', 'spec: {volumeName: disk}'),
    ],
    [
      'the CRD of its custom resource',
      crd('policies.cafe.example'),
      object('Policy', 'tips', '', 'cafe.example/v1'),
    ],
    ['a Secret that its pods read', KEY, READS_KEY],
    [
      'the ServiceAccount of its pods',
      object('ServiceAccount', 'till'),
      workload('{serviceAccountName: till}'),
    ],
  ] as const)('is refused if it drops %s', async ([, dropped, staying]) => {
    expect(await change(dropped + staying, staying)).toMatchObject({
      ok: false,
      message: expect.stringContaining('would delete what it needs'),
    })
    expect(await change(dropped + staying, `${dropped}${staying}# changed`)).toMatchObject({ ok: true })
  })

  it.for([
    ['an optional ConfigMap', MENU, workload('{volumes: [{configMap: {name: menu, optional: true}}]}')],
    [
      'a Secret that an operator may generate',
      KEY,
      READS_KEY + object('SealedSecret', 'key', '', 'bitnami.com/v1alpha1'),
    ],
    [
      'the CRD of a similar kind',
      crd('gateways.cafe.example'),
      object('Gate', 'door', '', 'cafe.example/v1'),
    ],
  ] as const)('may drop %s', async ([, dropped, staying]) => {
    expect(await change(dropped + staying, staying)).toMatchObject({ ok: true })
  })

  it('may drop a mounted claim that another app has taken over', async () => {
    const { objects } = await parseManifestContent(Buffer.from(ORDERS), manifestObjects)
    const strays = objects.map((taken): Stray => ({ object: taken, fate: 'taken' }))
    expect(await change(ORDERS + MOUNTS_ORDERS, MOUNTS_ORDERS, { strays })).toMatchObject({ ok: true })
  })
})

it('a server that lacks an app’s current manifest protects all of the app’s claims', async () => {
  const { holdClaimsOf } = await change(MENU + ORDERS, ORDERS, { lacksManifest: true })
  expect(holdClaimsOf).toHaveBeenCalledWith(wholeAppPlaceholder('cafe'))
})

it.for<[string, () => Promise<ReadonlySet<string> | null>, number]>([
  ['is ignored if a kept version needs the image', async () => new Set(['upload']), 0],
  ['is ignored if this machine has no history', async () => null, 0],
  ['is ignored if Kubernetes is unreachable', () => Promise.reject(new Error('connection refused')), 0],
  ['is passed on if nothing needs the image', async () => new Set<string>(), 1],
])('an older client’s request to delete an uploaded image %s', async ([, needed, deletions]) => {
  const guard = guardAppCommands({
    context: { log: () => undefined },
    history: { neededArchiveChecksums: needed },
  } as never)
  const send = vi.fn(async () => acceptedAnswer('done'))
  const by = { who: 'test', why: null, operator: null }
  const answer = await guard({ verb: 'archives', app: 'cafe', add: null, drop: ['upload'] }, by, send)
  expect([answer.ok, send.mock.calls.length]).toEqual([true, deletions])
})
