import { expect, it } from 'vitest'
import type { KubernetesNode } from '../../../src/host/distribution/kubernetes/api.ts'
import { findEntryPoint } from '../../../src/host/serving/node-scan.ts'
import { pod, service, UNREADY } from '../observe/health/kubernetes.ts'

const NODE = {
  name: 'rack-1',
  addresses: [{ type: 'InternalIP', address: '192.0.2.1' }],
} as unknown as KubernetesNode
const web = (nodePort: number) => ({ ports: [{ port: 80, nodePort }] })

it.each([
  ['has no NodePort', { ports: [{ port: 80 }] }, pod('first', 'rack-1')],
  [
    'admits only certain clients',
    { ...web(30_001), loadBalancerSourceRanges: ['192.0.2.0/24'] },
    pod('first', 'rack-1'),
  ],
  ['has no ready pod', web(30_001), pod('first', 'rack-1', { status: UNREADY })],
  ['serves only another machine', { ...web(30_001), externalTrafficPolicy: 'Local' }, pod('first', 'rack-2')],
])(
  'the Ingress check uses the NodePort of the second controller if the first %s',
  async (_, spec, firstPod) => {
    const podsBySelector: Record<string, object[]> = {
      'app=first': [firstPod],
      'app=second': [pod('second', 'rack-2')],
    }
    const request = async (_method: string, path: string): Promise<string> => {
      const { pathname, searchParams } = new URL(path, 'http://api')
      const items = pathname.endsWith('/services')
        ? [service('first', spec), service('second', web(30_002))]
        : podsBySelector[searchParams.get('labelSelector') ?? '']
      return JSON.stringify({ items: items ?? [] })
    }

    expect(await findEntryPoint({ request }, NODE)).toEqual({
      host: '192.0.2.1',
      port: 30_002,
      nodePort: 30_002,
      balancer: null,
    })
  },
)
