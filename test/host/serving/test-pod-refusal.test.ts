import { expect, it } from 'vitest'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'
import { reconcileTestPod, testPodSchema } from '../../../src/host/serving/test-pod.ts'

async function reasonAfter(refusal: string, status: number): Promise<string> {
  async function request(method: string, path: string): Promise<string> {
    if (method !== 'POST' || !path.endsWith('/pods')) return '{"items": []}'
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', refusal, status)
  }
  const testPod = await reconcileTestPod({ request }, 'rack-1', [], { id: '0123456789ab', image: 'pause' })
  return testPodSchema.parse(testPod).reason
}

it.for([
  ['an admission policy', "ValidatingAdmissionPolicy 'no-node-name' denied request: no nodeName"],
  ['a webhook with a long message', `admission webhook "rules" denied the request: ${'no '.repeat(200)}`],
])('says which pods to exempt if %s refuses the test pod', async ([, refusal = '']) => {
  expect(await reasonAfter(refusal, 422)).toMatch(
    /denied .*; exempt the pods muster-check-\* in kube-system$/,
  )
})

it('suggests no exemption if a webhook is merely down', async () => {
  expect(await reasonAfter('failed calling webhook "rules"', 500)).toBe('failed calling webhook "rules"')
})
