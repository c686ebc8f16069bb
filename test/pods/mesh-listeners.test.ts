/** Requests data from every port on a real k3s server's mesh address, from a pod and from the LAN. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, createCluster, statusOf } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, K3S_LAB, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

/** The registry's `/v2/` is left out: k3s before v1.36.5 serves it to everyone at port 6443, and the status warns. */
const PATHS = ['/metrics', '/v1/status', '/pods', '/api/v1/nodes']

describeNeeds(['containerd', 'images'], 'the ports on the mesh address of a k3s server', () => {
  let cluster: Cluster
  let meshAddress: string

  beforeAll(async () => {
    const args = [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns,local-storage']
    const settings = { bin: testedK3s.binary, registry: true, args }
    cluster = await createCluster({
      ...K3S_LAB,
      name: 'ports',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      settings,
    })
    const server = cluster.host(1)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '', [server])
    await server.startDaemon()
    await serversOf(cluster, [server])
    meshAddress = (await statusOf(server)).self.address ?? ''
  })
  afterAll(() => cluster?.lab.destroy())

  it('give no data to a computer in the LAN', async () => {
    const [server, outsider] = [cluster.host(1), cluster.host(2)]
    await outputOf(outsider.exec(['ip', 'route', 'add', meshAddress, 'via', server.access.address()]))
    const sockets = await outputOf(server.exec(['ss', '-Hltn']))
    const ports = [...sockets.matchAll(/ (\S+):(\d+) /g)].flatMap(([, address = '', port]) =>
      [meshAddress, '0.0.0.0', '*'].includes(address) ? [port] : [],
    )
    expect(ports).toEqual(expect.arrayContaining(['2379', '2380', '5001', '6443', '7947', '10250']))

    const urls = ports.flatMap((port) => PATHS.map((path) => `{http,https}://${meshAddress}:${port}${path}`))
    const curl = ['curl', '-sk', '--max-time', '5', '-w', '\\nstatus %{http_code} %{url}\\n', ...urls]
    const statuses = (await outsider.exec(curl, { timeoutMs: TIMEOUT_MS })).stdout.match(/^status \d+ .*/gm)
    expect(statuses).toContain(`status 401 https://${meshAddress}:6443/metrics`)
    expect(statuses?.filter((line) => line.startsWith('status 2'))).toEqual([])
  })

  it('give the metrics to a pod', async () => {
    const server = cluster.host(1)
    const container = {
      name: 'scrape',
      image: /image: (\S+)/.exec(EXAMPLE_APP)?.[1],
      command: ['busybox', 'wget', '-qO-', `http://${meshAddress}:7947/metrics`],
    }
    const pod = {
      metadata: { name: 'scrape' },
      spec: { restartPolicy: 'OnFailure', containers: [container] },
    }
    const pods = '/api/v1/namespaces/default/pods'

    // The pod is refused until the namespace has its service account.
    const hasSucceeded = async (): Promise<boolean> => {
      await callApi(server, 'POST', pods, { body: pod })
      return JSON.parse((await callApi(server, 'GET', `${pods}/scrape`)).text).status?.phase === 'Succeeded'
    }
    expect(
      await until('the pod has read the metrics', hasSucceeded, { timeoutMs: TIMEOUT_MS, everyMs: 2_000 }),
    ).toBe(true)
  })
})
