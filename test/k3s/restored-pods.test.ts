/** A restore restarts all pods, resets the pod network, and deletes the Nodes that match no machine. */
import { expect } from 'vitest'
import { checkRestoreInPlace } from '../../lab/k3s/restore-checks.ts'
import { supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { startFakePod } from '../../lab/kubernetes/fake-pod.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { createCluster, logged, startAll } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const muster = (host: LabHost, ...words: string[]) => outputOf(host.muster(words, { timeoutMs: TIMEOUT_MS }))
const shell = (host: LabHost, script: string) => outputOf(host.exec(['sh', '-ec', script]))
const eventually = <T>(what: string, check: () => Promise<T>) =>
  until(what, check, { timeoutMs: TIMEOUT_MS, everyMs: 2_000 })

itNeeds(
  ['fake'],
  'a datastore restore makes every machine stop its existing pods exactly once, including an agent that was powered off during the restore',
  async ({ onTestFinished }) => {
    const cluster = await createK3sCluster({ name: 'k3s-restored-pods', hosts: 5 })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    const hosts = [...lab.hosts]
    await startAll(hosts)
    const servers = await expectOneCluster(cluster, hosts, 3)
    const [server] = servers
    const off = hosts.find((host) => servers.every((one) => one.host !== host))
    if (server === undefined || off === undefined) throw new Error('a server or an agent is missing')
    await lab.powerOff(off)
    const running = hosts.filter((host) => host !== off)
    const node = `/api/v1/nodes/${server.host.name}`
    const drained = {
      metadata: { annotations: { 'muster.dev/cordoned': 'true' } },
      spec: { unschedulable: true },
    }
    expect((await server.call('PATCH', node, drained)).status).toBe(200)
    expect((await server.call('POST', '/api/v1/nodes', { metadata: { name: 'lost' } })).status).toBe(201)
    await muster(server.host, 'snapshot', 'save', 'last')
    const pods = await Promise.all(running.map((host) => startFakePod(host)))
    const dockerContainer = await startFakePod(server.host, 'moby')
    for (const host of running)
      await shell(
        host,
        'mkdir /run/flannel; touch /run/flannel/subnet.env; ip link add cni0 type bridge; ip route add 10.42.9.0/24 via 10.86.0.99 dev muster0 onlink',
      )

    await muster(server.host, 'snapshot', 'restore', 'last', '--yes')
    await muster(server.host, 'status', '--wait', 'ready', '--timeout', '10m')
    for (const pod of pods) expect(await pod()).toBe('stopped')
    expect(await dockerContainer()).toBe('running')
    for (const host of running)
      expect(await shell(host, 'ls /run/flannel; ip link; ip route')).not.toMatch(
        /subnet\.env|cni0|10\.42\.9\.0\/24/,
      )

    await lab.powerOn(off)
    const latePod = await startFakePod(off)
    await startAll([off])
    await eventually('the agent stops its pod', async () => (await latePod()) === 'stopped')
    await expectOneCluster(cluster, hosts, 3)
    expect(await server.raw(node)).not.toMatch(/unschedulable|muster\.dev\/(restored|cordoned)/)
    for (const host of hosts) expect(logged(host, 'pods.stopped')).toHaveLength(1)
  },
)

itNeeds(
  ['containerd', 'images'],
  'pods with real containers serve HTTP requests on a server and an agent after the datastore is restored from a snapshot',
  async ({ onTestFinished }) => {
    const cluster = await createCluster({
      name: 'k3s-restored-pods',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      settings: {
        bin: testedK3s.binary,
        args: WITH_ADD_ONS,
        agent: { args: WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS) },
      },
    })
    const { lab } = cluster
    onTestFinished(() => lab.destroy())
    await supplyAddOns(lab, testedK3s.images ?? '')
    const [server, agent] = [cluster.host(1), cluster.host(2)]
    const kubectl = (words: readonly string[], input = '') =>
      outputOf(server.exec([testedK3s.binary ?? '', 'kubectl', ...words], { input }))
    await startAll([server])
    await serversOf(cluster, [server])
    await startAll([agent])
    expect(await serversOf(cluster, [server, agent])).toHaveLength(1)
    await checkRestoreInPlace(kubectl, [server, agent])
    for (const host of [server, agent]) {
      expect(logged(host, 'pods.stopped')).toHaveLength(1)
      const page = () => shell(host, `curl -sS -m 2 -H 'Host: office.test' http://${host.address}/`)
      await eventually(
        `the app answers at ${host.name}`,
        async () => (await page()) === 'Welcome to the office.',
      )
    }
  },
)
