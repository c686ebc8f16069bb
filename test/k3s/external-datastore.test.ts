/** The tests build on each other. */
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { isReady } from '../../lab/machines/view.ts'
import { atLeast, defined } from '../defined.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, historyOf, logged, startAll, statusOf, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, settings } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { expectAirgapImage, writeAirgapArchive } from './objects.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const HOOKS_LOG = `${DISK_PATH}/hooks.log`
const EIP = '10.77.0.200'
const hookCommand = (when: string): string => `echo "${when} $MUSTER_ROLE $MUSTER_NODE" >>${HOOKS_LOG}`

describe('three machines with an external datastore', () => {
  const scratch = useSharedDirectory()
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let datastoreHost: LabHost

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-elsewhere', hosts: 3 })
    const { lab } = cluster
    hosts = [...lab.hosts]
    datastoreHost = await lab.addHost()
    const url = `http://${datastoreHost.address}:2379`
    const etcdArgs = ['--data-dir', `${DISK_PATH}/etcd`, '--listen-peer-urls', 'http://127.0.0.1:2380']
    datastoreHost.spawn(['etcd', ...etcdArgs, '--listen-client-urls', url, '--advertise-client-urls', url])
    await until(
      'the datastore answers',
      async () => (await datastoreHost.exec(['curl', '-s', `${url}/health`])).stdout !== '',
    )
    const origin = await OriginServer.start(lab)
    const archive = join(scratch, 'airgap.tar')
    await writeAirgapArchive(archive)
    const file = await origin.publish(archive, 'airgap.tar')
    const more = {
      external_db: url,
      hooks: { before: [hookCommand('before')], after: [hookCommand('after'), 'test -e /run/muster.sock'] },
      images: testedK3s.has.includes('node') ? [{ name: 'airgap.tar', ...file }] : [],
      kubevip: { eip: EIP },
    }
    cluster.upWith('muster', { settings: settings(more) })
    await startAll(hosts)
    await untilView(hosts, 'all ready', (view) => isReady(view, hosts.length), TIMEOUT_MS)
  })
  afterAll(() => cluster?.lab.destroy())

  const machines = () => hosts.map((host) => machineOf(cluster, host))
  const hooksOf = async (host: LabHost): Promise<string[]> =>
    (await host.exec(['cat', HOOKS_LOG])).stdout.trim().split('\n')

  itNeeds([], 'all become servers of the same k3s cluster, and none runs embedded etcd', async () => {
    const tokens = await Promise.all(machines().map((machine) => machine.token()))
    expect(new Set(tokens).size).toBe(1)
    for (const machine of machines()) {
      await machine.untilReady()
      const kept = await machine.host.exec(['ls', '/var/lib/rancher/k3s/server/db/etcd/member'])
      expect(kept.exitCode).not.toBe(0)
    }
    const host = defined(hosts[0])
    expect((await historyOf(host)).filter(({ cause }) => cause === 'initialised')).toHaveLength(1)
  })

  itNeeds([], 'do not show the datastore’s URL in their status or logs', async () => {
    for (const host of hosts) {
      const status = JSON.stringify(await statusOf(host))
      expect(status + host.log()).not.toContain(`${datastoreHost.address}:2379`)
    }
  })

  itNeeds(
    [],
    'run the user’s "before" and "after" hooks once each when k3s is set up, and not again when k3s restarts',
    async () => {
      const expected = (host: LabHost): string[] =>
        ['before', 'after'].map((when) => `${when} server ${host.name}`)
      // A node is ready a moment before its last hook has run.
      for (const host of hosts) {
        await untilSeen(hosts, 'both have run', async () => (await hooksOf(host)).length >= 2)
        expect(await hooksOf(host)).toEqual(expected(host))
      }
      const machine = defined(machines()[0])
      const before = await machine.pids()
      await machine.kill()
      await untilSeen(hosts, 'it runs again, and is ready', async () => {
        const [pid] = await machine.pids()
        return pid !== undefined && !before.includes(pid) && (await machine.isReady())
      })
      await untilView(hosts, 'all ready', (view) => isReady(view, hosts.length), TIMEOUT_MS)
      expect(await hooksOf(machine.host)).toEqual(expected(machine.host))
    },
  )

  itNeeds(['node'], 'each download and import the configured container image archive', async () => {
    for (const host of hosts) {
      expect(logged(host, 'content.fetched')).toHaveLength(1)
      await expectAirgapImage(machineOf(cluster, host))
    }
  })

  itNeeds(
    [],
    'deploy kube-vip, and include its virtual IP address in every API server certificate',
    async () => {
      const path = '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-vip'
      for (const machine of machines()) {
        await machine.until('kube-vip is applied', async () => (await machine.raw(path))?.includes(EIP))
        const { stdout } = await machine.host.exec([
          'sh',
          '-c',
          'echo | openssl s_client -connect 127.0.0.1:6443 2>/dev/null | openssl x509 -noout -ext subjectAltName',
        ])
        expect(stdout).toContain(EIP)
      }
    },
  )

  itNeeds(
    ['node'],
    'restart one at a time, under the disruption lock, after all Nodes are deleted',
    async () => {
      const api = defined(machines()[0])
      const pidsBefore = await Promise.all(machines().map((machine) => machine.pids()))
      for (const { name } of hosts)
        expect((await api.call('DELETE', `/api/v1/nodes/${name}`)).status).toBe(200)
      let fewestServing = hosts.length
      await until(
        'each server has released the lock',
        async () => {
          const serving = await Promise.all(machines().map((machine) => machine.raw('/version')))
          fewestServing = Math.min(fewestServing, serving.filter(Boolean).length)
          return (await historyOf(api.host)).filter(({ cause }) => cause === 'ran').length === hosts.length
        },
        { timeoutMs: TIMEOUT_MS },
      )
      expect(fewestServing).toBeGreaterThanOrEqual(2)
      for (const [index, machine] of machines().entries())
        expect(await machine.pids()).not.toEqual(pidsBefore[index])
      await untilView(hosts, 'all ready', (view) => isReady(view, hosts.length), TIMEOUT_MS)
    },
  )

  itNeeds([], 'keep serving the Kubernetes API while one of them is powered off', async () => {
    const [gone, ...rest] = atLeast(1, hosts)
    await cluster.lab.powerOff(gone)
    await untilView(rest, 'it is unreachable', (view) =>
      [...view.values()].every(({ nodes }) => nodes.some(({ alive }) => !alive)),
    )
    for (const host of rest) await machineOf(cluster, host).untilReady()
    await cluster.lab.powerOn(gone)
    await gone.startDaemon()
    await untilView(hosts, 'all ready', (view) => isReady(view, hosts.length), TIMEOUT_MS)
  })
})
