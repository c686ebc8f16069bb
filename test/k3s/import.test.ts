import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect } from 'vitest'
import * as z from 'zod'
import { succeeded } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { atLeast } from '../defined.ts'
import { type Cluster, historyOf, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, expectOneCluster, machineOf, PROGRAM } from './clusters.ts'
import { type K3sMachine, TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const DATA = '/api/v1/namespaces/default'
const DAEMON_SETS = '/apis/apps/v1/namespaces/default/daemonsets'
const SERVER = '/var/lib/rancher/k3s/server'
const CIDR_FLAG = '--cluster-cidr=10.52.0.0/16'
const program = testedK3s.binary ?? PROGRAM
const FILE = 'old.backup'

const Imported = z.object({
  file: z.string(),
  version: z.string(),
  keys: z.number().min(1),
  distribution: z.object({ args: z.array(z.string()).default([]) }).nullable(),
})

/** Writes the token to a shared file, and returns the arguments of the import command. */
const importArguments = ({ lab, token }: Cluster, file: string): string[] => [
  ...['snapshot', 'import', file, '--k3s', program, '--json'],
  ...['--token-file', lab.share('token', token)],
]

/** Lists the k3s server's files with their sizes and modification times. */
const filesOf = async ({ host }: K3sMachine): Promise<string> =>
  (await host.exec(['find', SERVER, '-type', 'f', '-printf', '%p %s %T@\n'])).stdout

const Endpoints = z.object({
  subsets: z.array(z.object({ addresses: z.array(z.object({ ip: z.string() })) })).default([]),
})

/** Returns the endpoint addresses of the Service `kubernetes`. */
async function apiAddressesOf(machine: K3sMachine): Promise<string[]> {
  const { subsets } = Endpoints.parse(JSON.parse((await machine.raw(`${DATA}/endpoints/kubernetes`)) ?? '{}'))
  return subsets.flatMap(({ addresses }) => addresses.map(({ ip }) => ip))
}

describe('an existing k3s cluster that was set up without muster', () => {
  itNeeds(
    ['rotation'],
    'can be migrated to a muster cluster that consists of the original machine and two new machines',
    async (test) => {
      const cluster = await createK3sCluster({
        name: 'k3s-import',
        hosts: 3,
        settings: { args: [CIDR_FLAG] },
      })
      const { lab } = cluster
      test.onTestFinished(() => lab.destroy())
      const hosts = [...lab.hosts]
      const old = machineOf(cluster, cluster.host(3))
      const muster = async (...args: string[]) => old.host.muster(args, { timeoutMs: TIMEOUT_MS })
      const imported = importArguments(cluster, `${DISK_PATH}/${FILE}`)

      old.start('server', [CIDR_FLAG, '--node-ip', old.host.address])
      await old.untilReady()
      // The old cluster's arguments can be read only from a Node annotation.
      const hasNode = testedK3s.has.includes('node')
      if (hasNode) await old.until('its node is there', async () => (await old.nodes()).length === 1)
      const motto = { metadata: { name: 'motto' }, data: { said: 'by the old cluster' } }
      const secret = { metadata: { name: 'secret' }, stringData: { word: 'xyzzy' } }
      const labels = { app: 'sleeper' }
      const template = { metadata: { labels }, spec: { containers: [{ name: 'sleeper', image: 'sleeper' }] } }
      const set = { metadata: { name: 'sleeper' }, spec: { selector: { matchLabels: labels }, template } }
      expect((await old.call('POST', `${DATA}/configmaps`, motto)).status).toBe(201)
      expect((await old.call('POST', `${DATA}/secrets`, secret)).status).toBe(201)
      expect((await old.call('POST', DAEMON_SETS, set)).status).toBe(201)

      const early = await muster(...imported)
      expect(early.stderr).toContain('systemctl stop k3s')
      await old.until('the Service lists its address', async () => (await apiAddressesOf(old)).length === 1)
      await old.stop()
      const before = await filesOf(old)
      const { stdout } = await succeeded(muster(...imported))
      const { distribution } = Imported.parse(JSON.parse(stdout))
      if (hasNode) expect(distribution?.args).toContain(CIDR_FLAG)
      else expect(distribution).toBeNull()
      expect(await filesOf(old)).toBe(before)
      copyFileSync(join(lab.directory, 'host-3/disk', FILE), join(lab.directory, 'shared', FILE))

      await old.host.exec(['mv', SERVER, `${SERVER}.old`])
      await startAll(hosts)
      const [server] = atLeast(1, await expectOneCluster(cluster, hosts, 3))
      const order = [
        'snapshot',
        'restore',
        `${SHARED_PATH}/${FILE}`,
        '--yes',
        '--why',
        'the old cluster moves',
      ]
      await succeeded(server.host.muster(order, { timeoutMs: TIMEOUT_MS }))
      await untilSeen(hosts, 'the datastore was restored', async () =>
        (await historyOf(server.host)).some(({ cause }) => cause === 'restored'),
      )
      for (const machine of await expectOneCluster(cluster, hosts, 3)) {
        expect(await machine.raw(`${DATA}/configmaps/motto`)).toContain('by the old cluster')
        expect(await machine.raw(`${DATA}/secrets/secret`)).not.toBeNull()
        expect(await machine.raw(`${DAEMON_SETS}/sleeper`)).toContain('sleeper')
      }
      // The old server's address must be removed, or some API requests from pods would still go there.
      const meshAddresses = await Promise.all(hosts.map(async (host) => (await statusOf(host)).self.address))
      await server.until('the Service lists the new servers', async () => {
        const listed = await apiAddressesOf(server)
        return meshAddresses.every((address) => address !== null && listed.includes(address))
      })
      expect(await apiAddressesOf(server)).not.toContain(old.host.address)
    },
  )

  itNeeds(
    [],
    'can be imported from etcd into a muster backup file, whether the k3s servers are running or stopped',
    async (test) => {
      const cluster = await createK3sCluster({ name: 'k3s-import-etcd', hosts: 2 })
      test.onTestFinished(() => cluster.lab.destroy())
      const [first, second] = atLeast(
        2,
        [1, 2].map((index) => machineOf(cluster, cluster.host(index))),
      )
      first.start('server', ['--cluster-init', '--token=one:two', '--node-ip', first.host.address])
      await first.untilReady()
      const join = [`--server=https://${first.host.address}:6443`, '--token=one:two']
      second.start('server', [...join, '--node-ip', second.host.address])
      await first.until('two voters', async () => (await first.voters()).length === 2)
      const importTo = (name: string, isJson = true) =>
        first.host.muster(
          importArguments(cluster, `${DISK_PATH}/${name}`).filter((word) => isJson || word !== '--json'),
          { timeoutMs: TIMEOUT_MS },
        )
      await succeeded(importTo('running.backup'))
      await second.stop()
      await first.stop()
      const before = await filesOf(first)
      const alone = await succeeded(importTo('alone.backup', false))
      expect(alone.stdout).toContain('\n     systemctl disable --now k3s')
      expect(await filesOf(first)).toBe(before)
    },
  )
})
