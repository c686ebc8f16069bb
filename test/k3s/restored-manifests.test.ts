/**
 * k3s deletes objects that are removed from a manifest. The initial manifest must therefore never be applied to
 * restored data, which may have volume claims from a later version. The tests build on each other.
 */
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import * as z from 'zod'
import type { LabHost } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { parseToken } from '../../src/core/base/token.ts'
import { checkBackup, encryptBackup, openBackup } from '../../src/features/backups/backup-file.ts'
import { type Cluster, historyOf, replaceMachines, startAll, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, machineOf, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { itNeeds } from './tested-program.ts'

const DATA = '/api/v1/namespaces/default'
const FILE = '/var/lib/rancher/k3s/server/manifests/muster-app-shop.yaml'

const shop = (version: string): string => `apiVersion: v1
kind: ConfigMap
metadata: {name: shop, namespace: default}
data: {version: ${version}}
`
const ONE = shop('one')
const TWO = `${shop('two')}---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: till, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`
const withShop = (content: string) => ({ manifests: [{ name: 'shop', content }] })

const Claim = z.object({
  metadata: z.object({ uid: z.string(), deletionTimestamp: z.undefined().optional() }),
})

describe('restoring a datastore backup', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]
  /** The UID of the claim in the backup. A claim that was deleted and recreated has a different UID. */
  let uid: string | null

  beforeAll(async () => {
    cluster = await createK3sCluster({ name: 'k3s-restored', hosts: 3, settings: withShop(ONE) })
    hosts = [...cluster.lab.hosts]
  })
  afterAll(() => cluster?.lab.destroy())

  const first = () => machineOf(cluster, cluster.host(1))
  const shared = (name: string): string => join(cluster.lab.directory, 'shared', name)
  const muster = async (...words: string[]) => {
    const done = await cluster.host(1).muster(words, { timeoutMs: 3 * TIMEOUT_MS })
    expect(done.exitCode, done.stderr).toBe(0)
    return done
  }
  const claim = async (): Promise<string | null> => {
    const text = await first().raw(`${DATA}/persistentvolumeclaims/till`)
    return Claim.safeParse(JSON.parse(text ?? '{}')).data?.metadata.uid ?? null
  }
  const untilVersion = (version: string) =>
    first().until(`the shop is of version ${version}`, async () =>
      (await first().raw(`${DATA}/configmaps/shop`))?.includes(`"version":"${version}"`),
    )
  const apply = async (name: string, content: string): Promise<void> => {
    await muster('app', 'apply', cluster.lab.share(`${name}.yaml`, content), '--name', 'shop', '--yes')
    await untilVersion(name)
  }
  const filesOfServers = () => Promise.all(hosts.map(async (host) => (await host.exec(['cat', FILE])).stdout))

  /** Restores a backup, and returns the command's warnings. */
  async function restore(file: string): Promise<string> {
    const { stdout, stderr } = await muster('snapshot', 'restore', `${SHARED_PATH}/${file}`, '--yes')
    expect(stdout).toContain('muster status --wait ready')
    expect((await statusOf(cluster.host(1))).restore).toBeDefined()
    await muster('status', '--wait', 'ready', '--timeout', '15m')
    const causes = (await historyOf(cluster.host(1))).map(({ cause }) => cause)
    expect(causes.slice(causes.lastIndexOf('restore')).filter((cause) => cause === 'joined')).toHaveLength(2)
    await serversOf(cluster, hosts)
    return stderr
  }

  itNeeds(
    ['rotation'],
    'on new machines applies the backup’s app manifest instead of the older manifest in the machines’ configuration',
    async () => {
      await startAll(hosts)
      await serversOf(cluster, hosts)
      await apply('two', TWO)
      await first().until('there is a claim', async () => (await claim()) !== null)
      uid = await claim()
      await muster('snapshot', 'save', 'last')
      copyFileSync(join(cluster.host(1).access.stateDirectory, 'backups/last.backup'), shared('last.backup'))

      await replaceMachines(cluster.lab, hosts)
      await startAll(hosts)
      await serversOf(cluster, hosts)
      await untilVersion('one')

      expect(await restore('last.backup')).toContain(
        'manifests that become what they were at the backup: shop',
      )
      await first().until('all have the backup’s file', async () =>
        (await filesOfServers()).every((text) => text === TWO.trimEnd()),
      )
      // This waits until Kubernetes has applied the manifest, so any deletion has happened by then.
      await apply('two', TWO)
      expect(await claim()).toBe(uid)
    },
  )

  itNeeds(
    ['rotation'],
    'makes muster stop applying the current app manifest if the backup does not record any manifests',
    async () => {
      const token = parseToken(cluster.token)
      const { about } = await checkBackup(shared('last.backup'))
      const opened = await openBackup(shared('last.backup'), [token], shared('opened'), 'last')
      await encryptBackup({ ...opened, settings: null }, about, token, shared('older.backup'))
      await apply('one', ONE)
      await first().until('the initial manifest has deleted the claim', async () => (await claim()) === null)

      expect(await restore('older.backup')).toContain('So muster stops applying shop')
      expect(await filesOfServers()).toEqual(['', '', ''])
      await untilVersion('two')
      expect(await claim()).toBe(uid)
    },
  )
})
