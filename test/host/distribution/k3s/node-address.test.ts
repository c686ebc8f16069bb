import { describe, expect, it } from 'vitest'
import { clearAddress, setInternalIp } from '../../../../src/host/distribution/k3s/node-address.ts'
import { KubernetesApiError, type KubernetesNode } from '../../../../src/host/distribution/kubernetes/api.ts'
import { plainNode } from './fixtures.ts'

const HOSTNAME = { type: 'Hostname', address: 'ada.example.org' }
const nodeAt = (address: string): KubernetesNode => ({
  ...plainNode('ada', true),
  addresses: [{ type: 'InternalIP', address }, HOSTNAME],
})

function fakeApi(answer: () => string) {
  const asked: unknown[] = []
  return {
    asked,
    async request(method: string, path: string, body?: object | null): Promise<string> {
      asked.push({ method, path, body })
      return answer()
    },
  }
}

describe('updating a Node’s InternalIP', () => {
  it('does nothing if the address is already correct', async () => {
    const api = fakeApi(() => '')
    expect(await setInternalIp(nodeAt('10.86.0.1'), '10.86.0.1', api)).toBe(false)
    expect(api.asked).toEqual([])
  })

  it('replaces a wrong InternalIP and keeps the Hostname entry in the Node’s addresses', async () => {
    const api = fakeApi(() => '')
    expect(await setInternalIp(nodeAt('10.86.0.3'), '10.86.0.1', api)).toBe(true)
    const annotations = {
      'k3s.io/internal-ip': '10.86.0.1',
      'alpha.kubernetes.io/provided-node-ip': '10.86.0.1',
    }
    const status = { addresses: [{ type: 'InternalIP', address: '10.86.0.1' }, HOSTNAME] }
    const body = { metadata: { annotations }, status }
    expect(api.asked).toEqual([{ method: 'PATCH', path: '/api/v1/nodes/ada/status', body }])
  })

  it('succeeds if the Node no longer exists (HTTP 404), but fails on HTTP 403', async () => {
    const refusing = (status: number) =>
      fakeApi(() => {
        throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'no', status)
      })
    await clearAddress(nodeAt('10.86.0.3'), refusing(404))
    await expect(clearAddress(nodeAt('10.86.0.3'), refusing(403))).rejects.toThrow('no')
  })
})
