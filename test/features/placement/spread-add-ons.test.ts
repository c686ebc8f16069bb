import { describe, expect, it } from 'vitest'
import { merge } from '../../../lab/kubernetes/objects.ts'
import { spreadDns, spreadIngress } from '../../../src/features/placement/spread-add-ons.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'

const HELM = '/apis/helm.cattle.io/v1/namespaces/kube-system'
const CHART = `${HELM}/helmcharts/traefik`
const CONFIG = `${HELM}/helmchartconfigs/traefik`
const COREDNS = '/apis/apps/v1/namespaces/kube-system/deployments/coredns'

function kubernetes(first: Record<string, object>) {
  const objects = new Map<string, unknown>()
  const change = (path: string, patch: object) => objects.set(path, merge(objects.get(path) ?? {}, patch))
  const make = (path: string, object: object) => {
    change(path, { metadata: { name: path.split('/').at(-1), resourceVersion: '1' } })
    change(path, object)
  }
  for (const [path, object] of Object.entries(first)) make(path, object)
  const request = async (method: string, path: string, body?: object | null) => {
    if (method === 'POST') make(`${path}/traefik`, body ?? {})
    else if (!objects.has(path)) throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
    else if (method === 'PATCH') change(path, body ?? {})
    else if (method === 'DELETE') objects.delete(path)
    return JSON.stringify(objects.get(path))
  }
  return { request, objects, change }
}

const nodes = (servers: number, agents = 0) =>
  Array.from({ length: servers + agents }, (_, index) => ({ isServer: index < servers, taints: [] }))
const tainted = (some: ReturnType<typeof nodes>, key: string, effect = 'NoSchedule') =>
  some.map((node) => ({ ...node, taints: [{ key, value: 'true', effect }] }))

const ownedBy = (owner: string) => ({ annotations: { 'objectset.rio.cattle.io/owner-name': owner } })
const CONTROL_PLANE = 'node-role.kubernetes.io/control-plane'
const tolerations = [
  { key: 'CriticalAddonsOnly', operator: 'Exists' },
  { key: CONTROL_PLANE, operator: 'Exists', effect: 'NoSchedule' },
]

describe('when it configures k3s’ bundled Traefik, muster', () => {
  const spec = { failurePolicy: 'retry', valuesContent: JSON.stringify({ tolerations }) }
  const withChart = (more = {}) => kubernetes({ [CHART]: { metadata: ownedBy('traefik'), spec }, ...more })

  it('sets two replicas for three servers and three replicas for five servers, regardless of the number of agents', async () => {
    const api = withChart()
    expect(await spreadIngress(api, nodes(1, 4))).toEqual([])
    expect(await spreadIngress(api, nodes(3))).toEqual([{ name: 'traefik', replicas: 2 }])
    expect(await spreadIngress(api, nodes(3, 2))).toEqual([])
    expect(await spreadIngress(api, nodes(5))).toEqual([{ name: 'traefik', replicas: 3 }])
    await spreadIngress(api, nodes(1, 4))
    expect(api.objects.get(CONFIG)).toMatchObject({ spec: { valuesContent: '' } })
  })

  it('replaces the Helm values that an earlier muster release wrote', async () => {
    const api = withChart()
    const values = () => (api.objects.get(CONFIG) as { spec: { valuesContent: string } }).spec.valuesContent
    await spreadIngress(api, nodes(3))
    const [valuesContent = '', probe] = values().split('readinessProbe:')
    expect(probe).toContain('initialDelaySeconds: 8')
    const annotations = { 'muster.dev/written': sha256Hex(valuesContent).slice(0, 16) }
    api.change(CONFIG, { metadata: { annotations }, spec: { valuesContent } })
    await spreadIngress(api, nodes(3))
    expect(values()).toContain('initialDelaySeconds: 8')
  })

  it('never overwrites a HelmChartConfig that the user created or edited', async () => {
    const own = { spec: { valuesContent: 'logs: {access: {enabled: true}}' } }
    const [first, later] = [withChart({ [CONFIG]: own }), withChart()]
    await spreadIngress(later, nodes(3))
    later.change(CONFIG, own)
    for (const api of [first, later]) {
      expect(await spreadIngress(api, nodes(5))).toEqual([])
      expect(api.objects.get(CONFIG)).toMatchObject(own)
    }
  })

  it.each([
    ['does not pin', 'dedicated', 'NoSchedule', false],
    ['does not pin', CONTROL_PLANE, 'NoExecute', false],
    ['pins', CONTROL_PLANE, 'NoSchedule', true],
    ['pins', 'CriticalAddonsOnly', 'NoExecute', true],
    ['pins', 'dedicated', 'PreferNoSchedule', true],
    ['pins', 'node.kubernetes.io/unreachable', 'NoExecute', true],
    ['pins', 'muster.dev/lost', 'NoSchedule', true],
    ['pins', 'node.cloudprovider.kubernetes.io/uninitialized', 'NoSchedule', true],
  ])(
    '%s Traefik’s pods to the servers if the servers have the taint %s:%s',
    async (_, key, effect, isBound) => {
      const api = withChart()
      await spreadIngress(api, [...tainted(nodes(2), key, effect), ...nodes(1, 2)])
      expect(api.objects.has(CONFIG)).toBe(isBound)
    },
  )

  it('sets the HelmChartConfig’s failurePolicy to retry, unless the user has set it to abort', async () => {
    const api = withChart()
    await spreadIngress(api, nodes(3))
    expect(api.objects.get(CONFIG)).toMatchObject({ spec: { failurePolicy: 'retry' } })
    for (const [found, kept] of Object.entries({ reinstall: 'retry', abort: 'abort' })) {
      api.change(CONFIG, { spec: { failurePolicy: found } })
      await spreadIngress(api, nodes(3))
      expect(api.objects.get(CONFIG)).toMatchObject({ spec: { failurePolicy: kept } })
    }
  })

  it('deletes its own HelmChartConfig if the user replaces the Traefik chart', async () => {
    const [first, later] = [withChart(), withChart()]
    await spreadIngress(later, nodes(3))
    for (const api of [first, later]) {
      api.change(CHART, { metadata: ownedBy('muster-app-ingress') })
      await spreadIngress(api, nodes(3))
      expect(api.objects.has(CONFIG)).toBe(false)
    }
  })

  it('adds no replicas if Traefik is disabled or no server runs a kubelet', async () => {
    expect(await spreadIngress(kubernetes({}), nodes(3))).toEqual([])
    expect(await spreadIngress(withChart(), nodes(0, 3))).toEqual([])
  })
})

describe('CoreDNS', () => {
  const rule = { maxSkew: 1, topologyKey: 'kubernetes.io/hostname' }
  const containers = [{ name: 'coredns', image: 'coredns' }]
  const template = { spec: { containers, tolerations, topologySpreadConstraints: [rule] } }
  const withDns = (replicas: number, owner = 'coredns') =>
    kubernetes({ [COREDNS]: { metadata: ownedBy(owner), spec: { replicas, template } } })

  it('is scaled by muster to two replicas when a second machine joins', async () => {
    const api = withDns(1)
    expect(await spreadDns(api, nodes(1))).toEqual([])
    expect(await spreadDns(api, nodes(1, 1))).toEqual([{ name: 'coredns', replicas: 2 }])
    await spreadDns(api, nodes(5))
    const env = [{ name: 'HTTP2_READ_IDLE_TIMEOUT_SECONDS' }, { name: 'HTTP2_PING_TIMEOUT_SECONDS' }]
    expect(api.objects.get(COREDNS)).toMatchObject({
      spec: { replicas: 3, template: { spec: { containers: [{ image: 'coredns', env }] } } },
    })
  })

  it('is not scaled up by muster if the only other Node has a taint that CoreDNS does not tolerate', async () => {
    expect(await spreadDns(withDns(1), [...nodes(1), ...tainted(nodes(0, 1), 'gpu')])).toEqual([])
    expect(await spreadDns(withDns(1), tainted(nodes(3), CONTROL_PLANE))).toMatchObject([{ replicas: 2 }])
  })

  it('is patched by muster so that its topology spread constraint counts only pods of the same revision (pod-template-hash)', async () => {
    const earlier = withDns(2)
    earlier.change(COREDNS, { metadata: { annotations: { 'muster.dev/written': '2' } } })
    for (const api of [withDns(1), earlier]) {
      await spreadDns(api, nodes(3))
      expect(api.objects.get(COREDNS)).toHaveProperty('spec.template.spec.topologySpreadConstraints', [
        { ...rule, matchLabelKeys: ['pod-template-hash'] },
      ])
    }
  })

  it('is not scaled by muster if a user has changed the replica count or replaced the Deployment', async () => {
    const back = withDns(1)
    await spreadDns(back, nodes(3))
    back.change(COREDNS, { spec: { replicas: 1 } })
    for (const api of [back, withDns(4), withDns(1, 'muster-app-dns')])
      expect(await spreadDns(api, nodes(3))).toEqual([])
  })
})
