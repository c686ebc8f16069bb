import { expect, it } from 'vitest'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { podSchema } from '../../../src/host/distribution/kubernetes/schemas.ts'
import { reconcileTestPod } from '../../../src/host/serving/test-pod.ts'
import { pod } from '../observe/health/kubernetes.ts'

const WANTED = { id: 'aaaaaaaaaaaa', image: 'pause' }

/** An API server that records the writes that it accepts. `refuse` returns an HTTP status, or null for a timeout. */
function apiWith(refuse: (write: string) => number | null | undefined = () => undefined) {
  const writes: string[] = []
  const request = async (method: string, path: string, body?: object | null): Promise<string> => {
    if (method === 'GET') return JSON.stringify({ items: [] })

    const limits = JSON.stringify(body ?? {}).includes('"limits"') ? ' with limits' : ''
    const write = `${method} ${path.replace(/.*kube-system\//, '')}${limits}`
    const status = refuse(write)
    if (status !== undefined) throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'denied', status)
    writes.push(write)
    return '{}'
  }
  return { request, writes }
}

function testPod(id: string, status?: object, namespace = 'kube-system') {
  const metadata = { name: id, labels: { 'muster.dev/serving-check': id } }
  return podSchema.parse(pod('check', 'rack-1', { namespace, metadata, ...(status && { status }) }))
}

it.each([
  [
    'without limits if a LimitRange refuses them',
    'POST pods with limits',
    403,
    ['POST serviceaccounts', 'POST pods'],
  ],
  ['if its service account already exists', 'POST serviceaccounts', 409, ['POST pods with limits']],
])('the test pod is created %s', async (_, refused, status, writes) => {
  const api = apiWith((write) => (write === refused ? status : undefined))
  expect(await reconcileTestPod(api, 'rack-1', [], WANTED)).toMatchObject({ state: 'starting' })
  expect(api.writes).toEqual(writes)
})

it('the test pod counts as refused if the API server also rejects it without limits', async () => {
  const api = apiWith((write) => (write.includes('pods') ? 403 : undefined))
  expect(await reconcileTestPod(api, 'rack-1', [], WANTED)).toEqual({ state: 'refused', reason: 'denied' })
})

it('the test pod does not count as refused if the API server does not answer', async () => {
  await expect(
    reconcileTestPod(
      apiWith(() => null),
      'rack-1',
      [],
      WANTED,
    ),
  ).rejects.toMatchObject({ status: null })
})

it('the test pod of an interrupted check is deleted, but a user’s pod with the same label is not', async () => {
  const api = apiWith()
  await reconcileTestPod(api, 'rack-1', [testPod('earlier'), testPod('copied', undefined, 'shop')], null)
  expect(api.writes).toEqual(['DELETE pods/earlier'])
})

it.each([
  ['Evicted', 'failing'],
  ['OutOfpods', 'full'],
])(
  'a test pod that has ended with %s counts as %s, and is deleted so that the next round tries again',
  async (reason, state) => {
    const api = apiWith()
    const ended = testPod(WANTED.id, { phase: 'Failed', reason })
    expect(await reconcileTestPod(api, 'rack-1', [ended], WANTED)).toMatchObject({ state })
    expect(api.writes).toEqual([`DELETE pods/${WANTED.id}`])
  },
)
