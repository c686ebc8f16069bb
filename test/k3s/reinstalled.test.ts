/** Machines that come back with parts of their earlier installation. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type LabHost, outputOf, succeeded } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { defined } from '../defined.ts'
import { type Cluster, replaceMachines, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster } from './clusters.ts'

const PASSWORD = '/etc/rancher/node/password'
const SAVED_PASSWORD = `${STATE_PATH}/k3s/node-password`

let cluster: Cluster
let server: LabHost
let agent: LabHost

beforeAll(async () => {
  cluster = await createK3sCluster({ name: 'k3s-reinstalled', hosts: 2 })
  const { hosts } = cluster.lab
  await startAll(hosts)
  server = defined((await expectOneCluster(cluster, hosts, 1))[0]).host
  agent = defined(hosts.find((host) => host !== server))
})
afterAll(() => cluster?.lab.destroy())

it('an agent keeps its node password when it boots without /etc/rancher, even if an earlier release started k3s', async () => {
  const { lab } = cluster
  const password = await outputOf(agent.exec(['cat', PASSWORD]))
  await agent.stop()
  await succeeded(agent.exec(['rm', SAVED_PASSWORD]))
  await agent.startDaemon()
  await untilSeen([agent], 'the password is saved', () => outputOf(agent.exec(['cat', SAVED_PASSWORD])))

  await lab.halt(agent)
  await lab.powerOn(agent)
  await succeeded(agent.exec(['rm', '-r', '/etc/rancher']))
  await agent.startDaemon()
  await expectOneCluster(cluster, lab.hosts, 1)
  expect(await outputOf(agent.exec(['cat', PASSWORD]))).toBe(password)
})

it('resetting both machines forms a new cluster after the only server was wiped, although the agent keeps its k3s files', async () => {
  const { lab } = cluster
  await replaceMachines(lab, [server])
  await server.startDaemon()
  const stuck = await agent.untilStatus(
    'the wipe is recognised',
    ({ problems }) => problems[0]?.code === 'cluster.servers-wiped',
  )
  for (const host of lab.hosts) {
    await host.stop()
    await succeeded(host.muster(['reset', '--yes', ...host.access.upArguments]))
  }
  await startAll(lab.hosts)
  await expectOneCluster(cluster, lab.hosts, 1)
  expect((await statusOf(agent)).cluster.id).not.toBe(stuck.cluster.id)
})
