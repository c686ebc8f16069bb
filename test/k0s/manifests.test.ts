import { afterAll, beforeAll } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll } from '../e2e/cluster.ts'
import { INITIAL_SETTINGS, type ManifestCluster, manifestChecks } from '../k3s/manifest-checks.ts'
import { createK0sCluster, expectControllers } from './clusters.ts'

let manifestCluster: ManifestCluster

beforeAll(async () => {
  const { cluster, hosts } = await createK0sCluster({
    name: 'k0s-manifests',
    hosts: 3,
    settings: INITIAL_SETTINGS,
  })
  const get: ManifestCluster['get'] = (server, path) => callAs(server, ADMINS.k0s, 'GET', path)
  manifestCluster = { kind: 'k0s', cluster, hosts, servers: hosts, get }
  await startAll(hosts)
  await expectControllers(manifestCluster, 3)
})
afterAll(() => manifestCluster?.cluster.lab.destroy())

manifestChecks(() => manifestCluster)
