import { describe, expect, it } from 'vitest'
import { merge } from '../../../../lab/kubernetes/objects.ts'
import { spreadDns, spreadIngress } from '../../../../src/host/distribution/k3s/spread-add-ons.ts'
import { KubernetesApiError } from '../../../../src/host/distribution/kubernetes/api.ts'

const HELM = '/apis/helm.cattle.io/v1/namespaces/kube-system'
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
    return JSON.stringify(objects.get(path))
  }
  return { request, objects, change }
}

const nodes = (servers: number, agents = 0) =>
  Array.from({ length: servers + agents }, (_, index) => ({ isServer: index < servers }))

describe('Traefik', () => {
  const withChart = (more = {}) => kubernetes({ [`${HELM}/helmcharts/traefik`]: {}, ...more })

  it('follows the number of servers, and is written only when that changes', async () => {
    const api = withChart()
    expect(await spreadIngress(api, nodes(1, 4))).toEqual([])
    expect(await spreadIngress(api, nodes(3))).toEqual([{ name: 'traefik', replicas: 2 }])
    expect(await spreadIngress(api, nodes(3, 2))).toEqual([])
    expect(await spreadIngress(api, nodes(5))).toEqual([{ name: 'traefik', replicas: 3 }])
    await spreadIngress(api, nodes(1, 4))
    expect(api.objects.get(CONFIG)).toMatchObject({ spec: { valuesContent: '' } })
  })

  it('keeps a person’s configuration, whether it came first or replaced muster’s', async () => {
    const own = { spec: { valuesContent: 'logs: {access: {enabled: true}}' } }
    const [first, later] = [withChart({ [CONFIG]: own }), withChart()]
    await spreadIngress(later, nodes(3))
    later.change(CONFIG, own)
    for (const api of [first, later]) {
      expect(await spreadIngress(api, nodes(5))).toEqual([])
      expect(api.objects.get(CONFIG)).toMatchObject(own)
    }
  })

  it('is left out where a person has disabled it, or no server has a kubelet', async () => {
    expect(await spreadIngress(kubernetes({}), nodes(3))).toEqual([])
    expect(await spreadIngress(withChart(), nodes(0, 3))).toEqual([])
  })
})

describe('CoreDNS', () => {
  const withDns = (replicas: number, owner = 'coredns') =>
    kubernetes({
      [COREDNS]: {
        metadata: { annotations: { 'objectset.rio.cattle.io/owner-name': owner } },
        spec: { replicas, template: { spec: { containers: [{ name: 'coredns', image: 'coredns' }] } } },
      },
    })

  it('gets a second pod once there is a second machine, and notices a dead API server soon', async () => {
    const api = withDns(1)
    expect(await spreadDns(api, nodes(1))).toEqual([])
    expect(await spreadDns(api, nodes(1, 1))).toEqual([{ name: 'coredns', replicas: 2 }])
    await spreadDns(api, nodes(5))
    const env = [{ name: 'HTTP2_READ_IDLE_TIMEOUT_SECONDS' }, { name: 'HTTP2_PING_TIMEOUT_SECONDS' }]
    expect(api.objects.get(COREDNS)).toMatchObject({
      spec: { replicas: 3, template: { spec: { containers: [{ image: 'coredns', env }] } } },
    })
  })

  it('stays as a person has scaled it, even back to one, and if it is not k3s’ own', async () => {
    const back = withDns(1)
    await spreadDns(back, nodes(3))
    back.change(COREDNS, { spec: { replicas: 1 } })
    for (const api of [back, withDns(4), withDns(1, 'muster-app-dns')])
      expect(await spreadDns(api, nodes(3))).toEqual([])
  })
})
