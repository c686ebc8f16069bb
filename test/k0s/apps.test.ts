import { afterAll, beforeAll } from 'vitest'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { startAll } from '../e2e/cluster.ts'
import { type AppCluster, appChecks } from '../k3s/app-checks.ts'
import { createK0sCluster, expectControllers, type K0sCluster } from './clusters.ts'

let made: K0sCluster
let apps: AppCluster

beforeAll(async () => {
  made = await createK0sCluster({ name: 'k0s-apps', hosts: 1 })
  const server = made.cluster.host(1)
  await startAll([server])
  await expectControllers(made, 1)
  apps = {
    server,
    members: [server],
    call: (method, path, body) => callAs(server, ADMINS.k0s, method, path, body),
    share: (name, text) => made.cluster.lab.share(name, text),
  }
})
afterAll(() => made.cluster.lab.destroy())

appChecks(() => apps)
