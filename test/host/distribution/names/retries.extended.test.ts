import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startPodNames } from '../../../../src/host/distribution/names/coredns.ts'
import { corefileBlock } from '../../../../src/host/distribution/names/corefile.ts'
import { startMachineNames } from '../../../../src/host/distribution/names/machine-names.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { readyStatus } from '../../api/fixtures.ts'
import { answering, apiServer, type Routes } from '../faults.ts'

const NAMES = [{ name: 'rack-1.shop.muster', address: '10.86.0.1' }]

it('a hosts file that cannot be written is reported until a later attempt succeeds', async () => {
  const path = join(testDirectory(), 'hosts')
  putFile(join(path, 'in-the-way'), '')
  const names = startMachineNames({ path, interfaceName: 'muster0', log: () => undefined })
  onTestFinished(() => names.stop(true))
  names.update(NAMES)
  await expect.poll(names.problems).toMatchObject([{ code: 'names.unwritten' }])

  rmSync(path, { recursive: true })
  putFile(path, '127.0.0.1 localhost\n')
  names.update(NAMES)
  await expect.poll(names.problems).toEqual([])
  expect(readFileSync(path, 'utf8')).toContain('rack-1.shop.muster')
})

it('the leader logs that CoreDNS cannot be updated, and updates it a minute later', async () => {
  const path = '/api/v1/namespaces/kube-system/configmaps/coredns'
  const routes: Routes = { [`GET ${path}`]: 503, [`PATCH ${path}`]: 200 }
  const { kubeconfig, requests } = await apiServer(answering(routes))
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const status = readyStatus()
  const events: string[] = []
  const names = startPodNames({
    isOn: true,
    names: () => NAMES,
    kubeconfig,
    distribution: () => ({ kind: 'k0s', index: 1 }),
    status: () => ({ ...status, cluster: { ...status.cluster, leader: status.self.id } }),
    log: (_level, event) => void events.push(event),
  })
  onTestFinished(names.stop)
  await expect.poll(() => events).toEqual(['names.pods'])

  routes[`GET ${path}`] = { metadata: { resourceVersion: '1' }, data: { Corefile: '.:53 {}\n' } }
  now.mockReturnValue(60_000)
  await expect.poll(() => requests).toContain(`PATCH ${path}`)
})

it('with names turned off, the leader removes the CoreDNS entries that a former server has left', async () => {
  const path = '/api/v1/namespaces/kube-system/configmaps/coredns'
  const configMap = { metadata: { resourceVersion: '1' }, data: { Corefile: corefileBlock(NAMES, 'former') } }
  const { kubeconfig, requests } = await apiServer(
    answering({ [`GET ${path}`]: configMap, [`PATCH ${path}`]: 200 }),
  )
  const status = readyStatus()
  const names = startPodNames({
    isOn: false,
    names: () => [],
    kubeconfig,
    distribution: () => ({ kind: 'k0s', index: 1 }),
    status: () => ({ ...status, cluster: { ...status.cluster, leader: status.self.id } }),
    log: () => undefined,
  })
  onTestFinished(names.stop)
  await expect.poll(() => requests).toContain(`PATCH ${path}`)
})
