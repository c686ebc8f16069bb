import { afterAll, beforeAll } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll } from '../e2e/cluster.ts'
import { type AppCluster, appChecks } from '../k3s/app-checks.ts'
import { createK0sCluster, expectControllers, type K0sCluster } from './clusters.ts'

let k0sCluster: K0sCluster
let apps: AppCluster

beforeAll(async () => {
  k0sCluster = await createK0sCluster({ name: 'k0s-apps', hosts: 1 })
  const server = k0sCluster.cluster.host(1)
  await startAll([server])
  await expectControllers(k0sCluster, 1)
  apps = {
    server,
    members: [server],
    call: (method, path, body) => callAs(server, ADMINS.k0s, method, path, body),
    share: (name, text) => k0sCluster.cluster.lab.share(name, text),
  }
})
afterAll(() => k0sCluster?.cluster.lab.destroy())

appChecks(() => apps)
