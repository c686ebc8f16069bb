/** Takes machines out of a cluster in which one server runs the previous release. */
import { rmSync } from 'node:fs'
import { expect } from 'vitest'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import { logged, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { createPod } from '../k3s/objects.ts'
import { itNeeds } from '../k3s/tested-program.ts'
import { expectNoneRefused } from './refused-messages.ts'

const PODS = '/api/v1/namespaces/default/pods'
const KEY = '/run/key.pem'
const POLL = { timeout: TIMEOUT_MS, interval: 500 }

itNeeds(
  ['fake'],
  'machines are demoted, replaced, removed and revoked beside the previous release',
  async ({ onTestFinished }) => {
    const released = await release(PREVIOUS_RELEASE)
    onTestFinished(() => rmSync(released.directory, { recursive: true }))
    const cluster = await createK3sCluster({ name: 'mixed-departures', hosts: 4 })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const [current, old, demoted, agent] = [
      cluster.host(1),
      cluster.host(2),
      cluster.host(3),
      cluster.host(4),
    ]
    old.install(installRelease(lab, released))
    await startAll([current, old, demoted])
    await agent.startDaemon({ upArguments: cluster.upWith('agent', { more: { role: 'agent' } }) })
    await expectOneCluster(cluster, lab.hosts, 3)

    const api = machineOf(cluster, current)
    const muster = (host: LabHost, line: string) =>
      succeeded(host.muster(line.split(' '), { timeoutMs: TIMEOUT_MS }))
    const addPod = (name: string, nodeName: string) => createPod(api, nodeName, 'StatefulSet', { name })
    const read = async (path: string) => JSON.parse((await api.call('GET', path)).text)
    const readiness = async (pod: string) => (await read(`${PODS}/${pod}`)).status.conditions[0].status

    // The previous release's daemon understands this CLI.
    const refused = await old.exec([...current.program.argv, 'node', 'demote', agent.name, '--yes'])
    expect(refused.stderr).toContain('the node is not a server')

    // An operator's signature lets an agent have a server drained.
    const { stdout: key } = await muster(agent, `operator new ${KEY}`)
    await muster(current, `operator add ${key.trim()} --yes`)
    await addPod('on-server', demoted.name)
    await muster(agent, `node demote ${demoted.name} --key ${KEY} --yes`)
    expect((await api.call('GET', `${PODS}/on-server`)).status).toBe(404)
    await expectOneCluster(cluster, lab.hosts, 2)

    // The replacement is drained too, and returns to service under its new name.
    const { name } = demoted
    await addPod('on-replaced', name)
    await addPod('on-replacement', agent.name)
    await muster(current, `node replace ${name} ${agent.name} --yes`)
    expect((await read(PODS)).items).toEqual([])
    await expect.poll(() => logged(agent, 'departure.ended').length, POLL).toBe(1)
    await expectOneCluster(cluster, [current, old, agent], 2)
    expect((await read(`/api/v1/nodes/${name}`)).spec?.unschedulable).not.toBe(true)
    await expectNoneRefused(lab.hosts)

    await addPod('on-old', old.name)
    await muster(current, `node remove ${old.name} --yes`)
    await expectOneCluster(cluster, [current, agent], 1)
    expect((await api.call('GET', `${PODS}/on-old`)).status).toBe(404)

    await addPod('on-revoked', name)
    await muster(current, `node revoke ${name} --yes`)
    await expect.poll(() => readiness('on-revoked'), POLL).toBe('False')
    expect(logged(agent, 'departure.begun')).toHaveLength(1)
  },
)
