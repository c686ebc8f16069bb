import { afterAll, beforeAll } from 'vitest'
import { startAll } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi } from './machines.ts'
import { INITIAL_SETTINGS, type ManifestCluster, manifestChecks } from './manifest-checks.ts'
import { testedK3s } from './tested-program.ts'

let manifestCluster: ManifestCluster

beforeAll(async () => {
  const count = testedK3s.has.includes('node') ? 4 : 3
  const cluster = await createK3sCluster({ name: 'k3s-manifests', hosts: count, settings: INITIAL_SETTINGS })
  const { hosts } = cluster.lab
  manifestCluster = {
    kind: 'k3s',
    cluster,
    hosts,
    servers: [],
    get: (server, path) => callApi(server, 'GET', path),
  }
  await startAll(hosts)
  manifestCluster = { ...manifestCluster, servers: (await serversOf(cluster, hosts)).map(({ host }) => host) }
})
afterAll(() => manifestCluster?.cluster.lab.destroy())

manifestChecks(() => manifestCluster)
