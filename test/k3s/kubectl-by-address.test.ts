import { afterAll, beforeAll, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { startAll, untilAddressHolder, untilReady } from '../e2e/cluster.ts'
import { createK3sCluster } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const ADDRESS = '10.77.9.9'
const OUTAGE_MAX_MS = testedK3s.has.includes('fake') ? 20_000 : 60_000
const SHARED = '/run/lab/shared'
/** Maps the credential files for curl to their kubeconfig keys. */
const FILES = {
  ca: 'certificate-authority-data',
  crt: 'client-certificate-data',
  key: 'client-key-data',
}

let cluster: Awaited<ReturnType<typeof createK3sCluster>>
let servers: readonly LabHost[]
let client: LabHost

beforeAll(async () => {
  cluster = await createK3sCluster({ name: 'k3s-kubectl', hosts: 3, more: { address: ADDRESS } })
  servers = [...cluster.lab.hosts]
  client = await cluster.lab.addHost()
  await startAll(servers)
  await untilReady(servers, TIMEOUT_MS)
})
afterAll(() => cluster?.lab.destroy())

/** Lists ConfigMaps through the shared address, with certificate verification. */
async function isAnswering(): Promise<boolean> {
  const { exitCode } = await client.exec([
    ...['curl', '-sf', '--connect-timeout', '1', '--max-time', '5', '-o', '/dev/null'],
    ...['--cacert', `${SHARED}/ca`, '--cert', `${SHARED}/crt`, '--key', `${SHARED}/key`],
    `https://${ADDRESS}:6443/api/v1/namespaces/default/configmaps`,
  ])
  return exitCode === 0
}

itNeeds(
  [],
  'the output of `muster kubeconfig` reaches the API server at the shared address, with a valid server certificate',
  async () => {
    const holder = await untilAddressHolder(servers)
    const { stdout, exitCode, stderr } = await holder.muster(['kubeconfig'])
    expect(exitCode, stderr).toBe(0)
    expect(stdout).toContain(`server: https://${ADDRESS}:6443`)
    cluster.lab.share('address.kubeconfig', stdout)
    const answer = await callApi(client, 'GET', '/api/v1/namespaces/default/configmaps', {
      kubeconfig: `${SHARED}/address.kubeconfig`,
    })
    expect(answer.status).toBe(200)
    for (const [file, item] of Object.entries(FILES)) {
      const [, base64 = ''] = new RegExp(`${item}: (\\S+)`).exec(stdout) ?? []
      cluster.lab.share(file, Buffer.from(base64, 'base64').toString())
    }
    expect(await isAnswering()).toBe(true)
  },
)

itNeeds(
  [],
  'the Kubernetes API responds at the shared address again after the server that had the address loses power',
  async () => {
    const holder = await untilAddressHolder(servers)
    expect(await isAnswering()).toBe(true)
    await cluster.lab.powerOff(holder)
    const cutAt = performance.now()
    await until('Kubernetes answers at the shared address', isAnswering, { timeoutMs: OUTAGE_MAX_MS })
    console.log(`Kubernetes answered ${Math.round(performance.now() - cutAt)} ms after the power cut`)
    expect(
      await untilAddressHolder(
        servers.filter((host) => host !== holder),
        servers,
      ),
    ).not.toBe(holder)
  },
)
