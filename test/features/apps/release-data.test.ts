/** Tests what muster protects and deletes around a Helm release, and what it lets k3s prune. */
import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { FakeKubernetes } from '../../../sim/volumes/kubernetes.ts'
import { manifestObjects } from '../../../src/config.ts'
import { chartProgress } from '../../../src/features/apps/charts/helm-job.ts'
import { listDataObjects, releaseObjects } from '../../../src/features/apps/charts/release.ts'
import { readAddonVerdict } from '../../../src/features/apps/k3s-addons.ts'
import { parseManifestContent } from '../../../src/features/apps/manifest-content.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'
import type { ApiRequester } from '../../../src/host/distribution/kubernetes/objects.ts'

const RELEASE = { namespace: 'shop', name: 'till' }

const apiOf = (kubernetes: FakeKubernetes): ApiRequester => ({
  request: async (method, path, body) => JSON.stringify(kubernetes.handle(method, path, body)),
})

describe('before a Helm upgrade, muster', () => {
  it('marks the release’s claims, volumes and CRDs to be kept, and no other release’s', async () => {
    const kubernetes = new FakeKubernetes()
    const put = (plural: string, name: string, namespace: string, release = RELEASE) => {
      const annotations = {
        'meta.helm.sh/release-name': release.name,
        'meta.helm.sh/release-namespace': release.namespace,
      }
      kubernetes.put(plural, { metadata: { name, namespace, annotations } })
    }
    const kept = () =>
      [...kubernetes.objects.values()]
        .filter((object) => JSON.stringify(object).includes('"helm.sh/resource-policy":"keep"'))
        .map(({ metadata }) => metadata.name)
    put('persistentvolumeclaims', 'books', 'shop')
    put('persistentvolumes', 'disk', '')
    put('customresourcedefinitions', 'tills.shop.example', '')
    put('persistentvolumeclaims', 'menu', 'shop', { ...RELEASE, name: 'cafe' })
    put('persistentvolumeclaims', 'namesake', 'branch', { ...RELEASE, namespace: 'branch' })

    expect(await listDataObjects(apiOf(kubernetes), RELEASE, false)).toHaveLength(3)
    expect(kept()).toEqual([])
    await listDataObjects(apiOf(kubernetes), RELEASE, true)
    expect(kept()).toEqual(['books', 'disk', 'tills.shop.example'])
  })

  it('does not take a release whose manifest it cannot parse for one without claims', async () => {
    const kubernetes = new FakeKubernetes()
    const release = btoa(gzipSync(JSON.stringify({ manifest: 'kind: [' })).toString('base64'))
    const labels = { version: '1', status: 'deployed' }
    kubernetes.put('secrets', { metadata: { name: 'sh.helm.release.v1.till.v1', labels }, data: { release } })
    await expect(releaseObjects(apiOf(kubernetes), RELEASE)).rejects.toThrow('cannot parse the manifest')
  })
})

it.for([
  ['the leader deletes it after a minute, so that k3s repeats it', true, 60_000, false],
  ['the leader keeps it for a minute', true, 59_000, true],
  ['another server keeps it', false, 60_000, true],
] as const)('if a Helm Job completes without a release, %s', async ([, isLeader, stalledMs, isKept]) => {
  const kubernetes = new FakeKubernetes()
  kubernetes.put('jobs', {
    metadata: { name: 'helm-install-till' },
    spec: { template: { spec: { values: 'digest-values' } } },
    status: { conditions: [{ type: 'Complete', status: 'True' }] },
  })
  const chart = {
    ...RELEASE,
    digest: 'digest',
    attempt: '',
    download: undefined,
    owner: '',
    isDeleted: false,
  }

  await chartProgress(chart, { api: apiOf(kubernetes), isLeader, stalledMs: () => stalledMs })
  expect(kubernetes.objects.has('jobs/helm-install-till')).toBe(isKept)
})

it('after a half-applied manifest, k3s may prune its kinds and all earlier kinds that may still exist', async () => {
  const KINDS = 'addon.k3s.cattle.io/gvks'
  const kinds = (...groups: string[]) => groups.map((group) => `${group}.example/v1, Kind=Till`)
  const kubernetes = new FakeKubernetes()
  const annotations = { [KINDS]: kinds('served', 'deleted', 'unknown').join(';') }
  kubernetes.put('addons', { metadata: { name: 'shop', annotations }, spec: { checksum: 'earlier' } })
  const failure = { reason: 'ParseManifestFailed', message: 'no', lastTimestamp: '2026-01-02T03:00:00Z' }
  kubernetes.put('events', { metadata: { name: 'failure' }, ...failure })
  const request: ApiRequester['request'] = async (method, path, body) => {
    if (path === '/apis/served.example/v1')
      return JSON.stringify({ resources: [{ name: 'tills', kind: 'Till', namespaced: true }] })
    if (path.includes('.example/'))
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'no', path.includes('deleted') ? 404 : 503)
    return await apiOf(kubernetes).request(method, path, body)
  }

  await readAddonVerdict({
    api: { request },
    node: 'rack-1',
    isLeader: true,
    owner: 'shop',
    sha256: 'new',
    writtenAt: 0,
    content: () =>
      parseManifestContent(
        Buffer.from('apiVersion: v1\nkind: ConfigMap\nmetadata: {name: menu}'),
        manifestObjects,
      ),
    stalledMs: () => 0,
    touch: async () => undefined,
  })
  expect(kubernetes.objects.get('addons/shop')).toMatchObject({
    metadata: { annotations: { [KINDS]: ['/v1, Kind=ConfigMap', ...kinds('served', 'unknown')].join(';') } },
    spec: { checksum: '' },
  })
})
