/** The tests build on each other. */
import { statSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import * as z from 'zod'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { isReady, type LabView } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { K3S } from '../../src/host/distribution/k3s/binary.ts'
import { defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, logged, startAll, statusOf, untilSeen, untilView, viewOf } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, expectRollingStop, machineOf, settings } from './clusters.ts'
import { callApi, FIRST_VERSION, type K3sMachine, NEXT_VERSION, TIMEOUT_MS } from './machines.ts'
import { ARCHITECTURE, downloadSettings, publishRelease, type Release } from './releases.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

/** Three servers, plus two agents if the tested k3s can run a kubelet. */
const COUNT = testedK3s.has.includes('node') ? 5 : 3

describe('in a k3s cluster,', () => {
  const scratch = useSharedDirectory()
  let cluster: Cluster
  let origin: OriginServer
  let hosts: readonly LabHost[]
  let servers: readonly K3sMachine[]
  let first: Release
  let next: Release

  /** Returns a configuration with this release and additional server arguments. */
  const configWith = (release: Release, ...args: string[]) => ({
    // `muster config apply` keeps the cluster's arguments if the file has no list.
    settings: { args: [], ...settings({ ...downloadSettings(release), args, bin: undefined }) },
  })

  /** Returns the machine's k3s and datastore errors. Other errors, such as a missing leader, may be transient. */
  const errorsOf = ({ problems }: StatusDocument) =>
    problems.filter(({ severity, code }) => severity === 'error' && /^(k3s|datastore)\./.test(code))

  /** Runs `muster config apply` on this server. */
  async function apply(server: K3sMachine, name: string, file: ReturnType<typeof configWith>): Promise<void> {
    const [, path = ''] = cluster.upWith(name, file)
    await succeeded(server.host.muster(['config', 'apply', path, '--yes', '--why', name]))
  }

  const pids = (): Promise<number[]> =>
    Promise.all(hosts.map((host) => machineOf(cluster, host).pids())).then((all) => all.flat())

  const untilAllRun = ({ version }: Release): Promise<LabView> =>
    untilView(
      hosts,
      `all ready with ${version}`,
      (view) =>
        isReady(view, hosts.length) &&
        [...view.values()].every(
          (status) =>
            status.distribution.version === version &&
            (status.rollout === null || status.rollout.state === 'done') &&
            errorsOf(status).length === 0,
        ),
      TIMEOUT_MS,
    )

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-life', hosts: COUNT })
    hosts = [...cluster.lab.hosts]
    origin = await OriginServer.start(cluster.lab)
    const here = { cluster, origin, scratch }
    first = await publishRelease({ program: K3S, given: testedK3s.binary, version: FIRST_VERSION }, here)
    next = await publishRelease(
      { program: K3S, given: testedK3s.next ?? testedK3s.binary, version: NEXT_VERSION },
      here,
    )
    // Replace the configuration file that all machines start with.
    cluster.upWith('muster', configWith(first))
    await startAll(hosts)
    servers = await expectOneCluster(cluster, hosts, 3)
  })
  afterAll(() => cluster?.lab.destroy())

  const server = (index: number): K3sMachine => defined(servers[index])

  /** Returns the hosts in `some` that `by` lists as members. */
  async function membersOf(by: LabHost, some: readonly LabHost[]): Promise<LabHost[]> {
    const { nodes } = await statusOf(by)
    return some.filter(({ name }) => nodes.some((node) => node.name === name && node.role !== 'pending'))
  }

  itNeeds([], 'machines fetch the k3s binary from each other, not only from the download URL', async () => {
    await untilAllRun(first)
    const fetched = hosts.flatMap((host) => logged(host, 'content.fetched'))
    expect(fetched).toHaveLength(hosts.length)
    expect(fetched.filter(({ fromPeers }) => fromPeers !== 0).length).toBeGreaterThan(0)
  })

  itNeeds(['node'], 'no machine uses a pod network address as a WireGuard endpoint', async () => {
    await untilAllRun(first)
    for (const host of hosts) {
      // A Node can be ready before flannel has created its interface.
      const addresses = async () => (await host.exec(['ip', 'address', 'show', 'dev', 'flannel.1'])).stdout
      await expect.poll(addresses, { timeout: TIMEOUT_MS, interval: 500 }).toMatch(/inet 10\.42\.\d+\.0/)
      const { stdout: link } = await host.exec(['ip', '-o', 'link', 'show', 'dev', 'muster0'])
      expect(link).toContain('mtu 1420')
      const { stdout: endpoints } = await host.exec(['wg', 'show', 'muster0', 'endpoints'])
      expect(endpoints).not.toContain('10.42.')
    }
  })

  itNeeds(['node'], 'an agent and a server register again after their Nodes are deleted', async () => {
    await untilAllRun(first)
    const agent = defined(hosts.find((host) => servers.every((each) => each.host !== host)))
    for (const host of [agent, server(2).host]) {
      const starts = logged(host, 'k3s.ready').length
      expect((await server(1).call('DELETE', `/api/v1/nodes/${host.name}`)).status).toBe(200)
      await expect
        .poll(() => logged(host, 'k3s.ready').length, { timeout: TIMEOUT_MS })
        .toBeGreaterThan(starts)
      await expectOneCluster(cluster, hosts, 3)
    }
  })

  itNeeds(['node'], 'muster restores the pod network if a machine’s mesh interface is deleted', async () => {
    await untilAllRun(first)
    const agent = defined(hosts.find((host) => servers.every((each) => each.host !== host)))
    const lost = [agent, server(1).host]
    // The kernel deletes the real flannel.1 together with the mesh interface. The fake k3s creates flannel.1 as a
    // bridge, which must be deleted separately.
    for (const host of lost)
      await host.exec(['sh', '-c', 'ip link delete muster0 && ip link delete flannel.1'])
    const hasDevice = async (host: LabHost): Promise<boolean> =>
      (await host.exec(['ip', 'link', 'show', 'dev', 'flannel.1'])).exitCode === 0
    await untilSeen(lost, 'both have flannel.1 again', async () =>
      (await Promise.all(lost.map(hasDevice))).every((has) => has),
    )
    await untilAllRun(first)
    for (const host of lost)
      expect((await statusOf(host)).problems.map(({ code }) => code)).not.toContain('k3s.pods-cut-off')
  })

  itNeeds(
    [],
    '`muster kubeconfig` prints a working kubeconfig on a server, and exits with 1 on an agent',
    async () => {
      const laptop = await cluster.lab.addHost()
      const name = 'api.shop-12.example'
      await laptop.exec(['sh', '-c', `echo '${server(2).host.address} ${name}' >>/etc/hosts`])
      const kubeconfig = '/run/kubeconfig'
      for (const [by, words, reached] of [
        [server(1).host, [], server(1).host.address],
        [server(0).host, ['--address', name], name],
      ] as const) {
        const given = await succeeded(by.muster(['kubeconfig', ...words]))
        expect(given.stdout).toContain(`server: https://${reached}:6443`)
        await laptop.exec(['sh', '-c', `cat >${kubeconfig}`], { input: given.stdout })
        expect(await callApi(laptop, 'GET', '/readyz', { kubeconfig })).toEqual({ status: 200, text: 'ok' })
      }
      for (const agent of hosts.filter((host) => servers.every((each) => each.host !== host))) {
        const refused = await agent.muster(['kubeconfig'])
        expect(refused).toMatchObject({ exitCode: 1, stderr: expect.stringContaining('only a server') })
      }
    },
  )

  itNeeds([], 'an upgrade with a wrong checksum causes k3s.not-fetched and leaves k3s running', async () => {
    await untilAllRun(first)
    const before = await untilSeen(hosts, 'k3s runs on each of them', async () => {
      const all = await pids()
      return all.length === hosts.length ? all : null
    })
    const sent = origin.sent()
    const wrong = { ...next, file: { ...next.file, checksum: '0'.repeat(64) } }
    await apply(server(0), 'wrong-checksum', configWith(wrong))
    const view = await untilView(
      hosts,
      'every machine reports an error',
      (seen) =>
        seen.size === hosts.length && [...seen.values()].every((status) => errorsOf(status).length > 0),
    )
    for (const status of view.values()) {
      expect(errorsOf(status)).toMatchObject([
        {
          code: 'k3s.not-fetched',
          message: expect.stringContaining(
            `has the SHA-256 ${next.file.checksum}, but ${'0'.repeat(64)} is expected`,
          ),
          hint: expect.stringContaining(`muster.distribution.download.${ARCHITECTURE}`),
        },
      ])
    }
    expect(await pids()).toEqual(before)
    // The origin served the file with the wrong checksum only once, not once per machine.
    const logs = hosts.map((host) => [host.name, ...(host.log().match(/^.*"content\..*$/gm) ?? [])])
    expect(origin.sent() - sent, logs.flat().join('\n')).toBeLessThan(1.5 * statSync(next.path).size)
    await apply(server(0), 'first-again', configWith(first))
    await untilAllRun(first)
    expect(await pids()).toEqual(before)
  })

  itNeeds(
    [],
    'a rollout of an unknown k3s flag breaks only one server, which recovers once the flag is removed',
    async () => {
      await apply(server(0), 'unknown-flag', configWith(first, '--no-such-flag=1'))
      const view = await untilView(hosts, 'a machine reports the unknown flag', (seen) =>
        [...seen.values()].some((status) => errorsOf(status).some(({ code }) => code === 'k3s.unknown-flag')),
      )
      const faulty = [...view.values()].filter((status) => errorsOf(status).length > 0)
      expect(faulty.map(errorsOf)).toMatchObject([
        [
          {
            message: expect.stringContaining('no-such-flag'),
            hint: expect.stringContaining('muster.distribution.args'),
          },
        ],
      ])
      const untouched = servers.filter(({ host }) => host.name !== faulty[0]?.self.name)
      for (const each of untouched) await each.untilReady()
      await apply(server(0), 'no-flag', configWith(first))
      await untilAllRun(first)
      await expectOneCluster(cluster, hosts, 3)
    },
  )

  itNeeds(
    ['versions'],
    'a k3s upgrade restarts the servers one at a time and loses no acknowledged write',
    async () => {
      const before = await viewOf(hosts)
      const addresses = servers.map(({ host }) => before.get(host.index)?.self.address ?? '')
      const writer = await server(0).write(
        'life',
        addresses.map((address) => `https://${address}:6443`),
      )
      await writer.untilWritten(20)
      const since = new Date().toISOString()
      await apply(server(0), 'next', configWith(next))
      await untilAllRun(next)
      expectRollingStop(
        servers.map(({ host }) => host),
        since,
      )
      await writer.untilWritten(writer.written + 20)
      const count = await writer.end()
      const text = (await server(1).raw('/api/v1/namespaces/default/configmaps')) ?? ''
      const names = new Set([...text.matchAll(/"name":"(life-\d+)"/g)].map(([, name]) => name))
      for (let number = 1; number <= count; number++) expect(names).toContain(`life-${number}`)
      const nodes = await server(0).nodes()
      if (testedK3s.has.includes('node'))
        expect(new Set(nodes.map(({ version }) => version))).toEqual(new Set([next.version]))
      const snapshots = await Promise.all(servers.map((each) => each.run(['etcd-snapshot', 'ls'])))
      expect(snapshots.map(({ stdout }) => stdout).join('\n')).toMatch(/^muster-/m)
      const listed = await server(0).host.muster(['snapshot', 'list'])
      expect(listed.stdout).toMatch(/^before-change-/m)
    },
  )

  itNeeds(['node'], '`node promote`, `demote` and `remove` each leave a working cluster', async () => {
    const by = server(0)
    const spare = defined(hosts.find((host) => servers.every((each) => each.host !== host)))
    const order = async (subcommand: string, host: LabHost, ...more: string[]): Promise<void> => {
      await succeeded(by.host.muster(['node', subcommand, host.name, ...more], { timeoutMs: TIMEOUT_MS }))
    }
    await order('promote', spare)
    await expectOneCluster(cluster, hosts, 4)
    const { host: demoted } = server(2)
    await order('demote', demoted, '--yes')
    servers = await expectOneCluster(cluster, hosts, 3)
    expect(servers.map(({ host }) => host)).not.toContain(demoted)
    await order('remove', demoted, '--yes')
    await demoted.untilStatus(
      'the machine has seen its removal',
      ({ self }) => self.role === 'pending',
      TIMEOUT_MS,
    )
    const rest = hosts.filter((host) => host !== demoted)
    servers = await expectOneCluster(cluster, rest, 3)
    await untilSeen(
      rest,
      'its k3s has ended',
      async () => (await machineOf(cluster, demoted).pids()).length === 0,
    )
  })

  itNeeds(
    ['node', 'rotation'],
    'a new machine can join with the network token that `muster token rotate` prints',
    async () => {
      const members = hosts.filter((host) => servers.every((each) => each.host !== host))
      const by = server(0)
      const before = await by.token()
      const { stdout } = await succeeded(by.host.muster(['token', 'rotate', '--yes', '--json']))
      const { token } = z.object({ token: z.string() }).parse(JSON.parse(stdout))
      expect(token).not.toBe(cluster.token)
      const inside = await membersOf(by.host, [...servers.map(({ host }) => host), ...members])
      await untilSeen(inside, 'every server has another token', async () => {
        const tokens = await Promise.all(servers.map((each) => each.token()))
        return tokens.every((each) => each !== before) && new Set(tokens).size === 1
      })
      await untilView(
        inside,
        'the rotation is done',
        (view) =>
          isReady(view, inside.length) &&
          [...view.values()].every(({ rollout }) => rollout?.state === 'done'),
        TIMEOUT_MS,
      )
      await expectOneCluster(cluster, inside, 3)
      const newcomer = await cluster.lab.addHost()
      const more = { ...configWith(testedK3s.has.includes('versions') ? next : first), token }
      await newcomer.startDaemon({ upArguments: cluster.upWith('newcomer', more) })
      await expectOneCluster(cluster, [...inside, newcomer], 3)
    },
  )
})
