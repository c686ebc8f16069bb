/** Tests a cluster that mixes 0.2.0 and this release at format level 15, and the update of that cluster. */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { installRelease, LEVEL_15_RELEASE, release } from '../../lab/machines/released.ts'
import { KUBELET_PORT } from '../../src/host/distribution/kubernetes/paths.ts'
import {
  cachedProgram,
  genesisOf,
  logged,
  startAll,
  statusOf,
  TIMEOUT_MS,
  untilReady,
} from '../e2e/cluster.ts'
import { createK3sCluster } from '../k3s/clusters.ts'
import { expectNoneRefused, testMixedCluster, untilMotto, withShop } from './mixed-scenarios.ts'

testMixedCluster(LEVEL_15_RELEASE, 15)

const musterOutput = async (host: LabHost, ...args: string[]): Promise<string> =>
  (await succeeded(host.muster(args, { timeoutMs: TIMEOUT_MS }))).stdout

const untilReported = (host: LabHost, text: RegExp) =>
  host.untilStatus(
    `the status reports ${text}`,
    ({ problems }) => problems.some(({ message, hint }) => text.test(`${message}: ${hint}`)),
    TIMEOUT_MS,
  )

it('a cluster that was updated from muster 0.2.0 and raised to the newest format level rejects machines that still run 0.2.0', {
  timeout: 10 * TIMEOUT_MS,
}, async ({ onTestFinished }) => {
  const released = await release(LEVEL_15_RELEASE)
  onTestFinished(() => rmSync(released.directory, { recursive: true }))
  const cluster = await createK3sCluster({
    name: 'raised',
    hosts: 3,
    expect: 2,
    settings: withShop('founded'),
  })
  onTestFinished(() => cluster.lab.destroy())
  const hosts = cluster.lab.hosts.slice(0, 2)
  const late = cluster.host(3)
  const [before, current] = [installRelease(cluster.lab, released), await cachedProgram()]
  const update = async (host: LabHost): Promise<void> => {
    await host.stop()
    host.install(current)
    await host.startDaemon()
    await untilReady(hosts)
  }
  for (const host of [...hosts, late]) host.install(before)
  await startAll(hosts)
  const view = await untilReady(hosts)
  const genesis = genesisOf(view)
  const [server, agent] = ['server', 'agent'].map((role) =>
    hosts.find(({ index }) => view.get(index)?.self.role === role),
  )
  if (server === undefined || agent === undefined) throw new Error('two machines are a server and an agent')
  const reader = (await musterOutput(server, 'operator', 'new', '/run/reader.pem')).trim()
  await musterOutput(server, 'operator', 'add', reader, '--read-only', '--yes')
  const startsOfK3s = () => hosts.map((host) => logged(host, 'datastore.started').length)
  const starts = startsOfK3s()
  expect(starts).not.toContain(0)

  await update(server)
  await musterOutput(server, 'config', 'set', 'failover_after', '45s', '--yes')
  const settings = await musterOutput(agent, 'config', 'print', '--plan')
  expect(settings).toContain('failover_after: 45s')
  expect(settings).toContain(`reader:${reader}`)
  expect((await server.muster(['level', 'raise', '--yes'])).stderr).toContain(`${agent.name} is too old`)
  await update(agent)
  await expectNoneRefused(hosts)
  expect(await musterOutput(server, 'level', 'status')).toContain('has format level 15')
  expect(await musterOutput(server, 'level', 'raise', '--yes')).toContain('has format level 19')
  await agent.untilStatus('the format level is 19', (status) => status.cluster.level === 19, TIMEOUT_MS)
  expect(await musterOutput(agent, 'config', 'print', '--plan')).toBe(settings)

  // The older CLI, which a laptop may still have, can read and change the settings.
  for (const host of hosts) host.install(before)
  expect(await musterOutput(agent, 'config', 'print', '--plan')).toBe(settings)
  await musterOutput(server, 'config', 'set', 'failover_after', '50s', '--yes')
  server.install(current)
  expect(await musterOutput(server, 'config', 'print', '--plan')).toBe(settings.replace('45s', '50s'))
  expect(startsOfK3s()).toEqual(starts)

  await agent.stop()
  const { stateDirectory } = agent.access
  const stored = () => [readdirSync(stateDirectory), readFileSync(join(stateDirectory, 'state'))]
  const storedBefore = stored()
  const downgraded = await agent.up({ timeoutMs: TIMEOUT_MS })
  expect(downgraded.exitCode).not.toBe(0)
  expect(downgraded.stderr).toContain('start the newer muster')
  expect(stored()).toEqual(storedBefore)
  // The server recognises a running machine by its kubelet's port, on which the fake k3s does not listen.
  agent.spawn([process.execPath, '-e', `require('net').createServer().listen(${KUBELET_PORT})`])
  await untilReported(server, /muster there is stopped.*too old for format level 19: boot its newer system/)
  await update(agent)

  await late.startDaemon()
  await untilReported(server, /muster on node-3 is too old for this cluster’s format level 19/)
  await untilReported(late, /too new/)
  expect(await statusOf(late)).toMatchObject({ cluster: { id: genesis }, self: { role: 'pending' } })
  hosts.push(late)
  await update(late)
  await untilMotto(cluster, 'founded', server)
})
