import { describe, expect, it, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { createLocalHealth } from '../../../../src/host/observe/health/local-health.ts'
import { readWorkloads } from '../../../../src/host/observe/health/read-workloads.ts'
import { readyStatus } from '../../api/fixtures.ts'
import { useFakeClock } from '../../base/faults.ts'
import { apiOf, pod, waiting } from './kubernetes.ts'

const healthWith = (kubeconfig: () => Promise<string>) =>
  createLocalHealth({
    directory: '/',
    imageDirectory: () => '/nowhere',
    newestBackup: () => null,
    replicatedVolumes: async () => [],
    settings: () => null,
    distribution: () => ({ kind: 'k3s', index: 1 }),
    status: readyStatus,
    kubeconfig,
  })

describe('a server whose Kubernetes API refuses connections', () => {
  async function startHealth() {
    const cluster = { server: `https://127.0.0.1:${await freePort()}`, 'certificate-authority-data': '' }
    const user = { 'client-certificate-data': '', 'client-key-data': '' }
    const kubeconfig = vi.fn(async () => JSON.stringify({ clusters: [{ cluster }], users: [{ user }] }))
    return { health: healthWith(kubeconfig), kubeconfig }
  }

  it('reports an error instead of no apps or volumes, so that the caller asks the next server', async () => {
    const { health } = await startHealth()
    const error = { code: 'MUSTER_E_NO_KUBERNETES', message: expect.stringContaining('ECONNREFUSED') }
    await expect(health.apps(false)).rejects.toMatchObject(error)
    await expect(health.volumes()).rejects.toMatchObject(error)
    expect(await health.machine()).not.toHaveProperty('imageDiskUsed')
  })

  it('tries to read the apps again after two seconds', async () => {
    const { health, kubeconfig } = await startHealth()
    useFakeClock()
    for (const [waitMs, attempts] of [
      [0, 1],
      [1_999, 1],
      [1, 2],
    ] as const) {
      await vi.advanceTimersByTimeAsync(waitMs)
      await expect(health.apps(false)).rejects.toThrow()
      expect(kubeconfig).toHaveBeenCalledTimes(attempts)
    }
  })
})

it('the pods are still listed if Kubernetes cannot list the events that would explain them', async () => {
  const api = apiOf({ pods: [pod('till', 'rack-1', { status: waiting('ContainerCreating') })] })
  const refused: string[] = []
  const request = async (method: string, path: string): Promise<string> => {
    if (!path.includes('/events')) return await api.request(method, path)
    refused.push(path)
    throw new Error('timeout')
  }

  const { placement } = await readWorkloads({ request }, false)
  expect(refused).not.toEqual([])
  expect(placement?.pods).toMatchObject([{ name: 'till-rack-1', sandboxError: undefined }])
})
