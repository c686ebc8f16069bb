import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { useSharedDirectory } from '../directories.ts'
import { type Cluster, startAll } from '../e2e/cluster.ts'
import { type AppCluster, appChecks, map } from './app-checks.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const directory = useSharedDirectory()
let cluster: Cluster
let apps: AppCluster

beforeAll(async () => {
  const count = testedK3s.has.includes('node') ? 2 : 1
  const more = { remote: {}, servers: 1 }
  cluster = await createK3sCluster({ name: 'k3s-apps', hosts: 3, expect: count, more })
  const members = cluster.lab.hosts.slice(0, count)
  await startAll(members)
  const server = (await serversOf(cluster, members))[0]?.host
  if (server === undefined) throw new Error('there is no server')
  apps = {
    server,
    members,
    call: (method, path, body) => callApi(server, method, path, body && { body }),
    share: (name, text) => cluster.lab.share(name, text),
  }
})
afterAll(() => cluster?.lab.destroy())

appChecks(() => apps)

async function succeeds(args: string[], input = ''): Promise<void> {
  await succeeded(apps.server.muster(['app', ...args, '--yes'], { input, timeoutMs: TIMEOUT_MS }))
}
const applyApp = (name: string, text: string): Promise<void> => succeeds(['apply', '-', '--name', name], text)

it('`app apply` replaces a Job whose image has changed', async () => {
  const job = (image: string): string => `apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: migrate, image: "${image}"}]}}}
`
  await applyApp('migrate', job('shop:1'))
  await applyApp('migrate', job('shop:2'))
  expect((await apps.call('GET', '/apis/batch/v1/namespaces/default/jobs/migrate')).text).toContain('shop:2')
})

it('an app with custom resources can be removed after their CRD was removed', async () => {
  const definition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tills.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {kind: Till, plural: tills, singular: till}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`
  await applyApp('operator', definition)
  await applyApp(
    'tills',
    `apiVersion: shop.example/v1\nkind: Till\nmetadata: {name: one}\n---\n${map('tills')}`,
  )
  await succeeds(['remove', 'operator'])
  await succeeds(['remove', 'tills'])
  expect((await apps.call('GET', '/api/v1/namespaces/default/configmaps/tills')).status).toBe(404)
})

itNeeds(
  ['real'],
  '`app apply` does not delete an object that was dropped from the app’s manifest if another app now contains that object',
  async () => {
    const uid = async () =>
      JSON.parse((await apps.call('GET', '/api/v1/namespaces/default/configmaps/moved')).text).metadata.uid
    await applyApp('former', `${map('former')}---\n${map('moved')}`)
    const before = await uid()
    await applyApp('heir', map('moved'))
    const { stderr } = await apps.server.muster(['app', 'apply', '-', '--name', 'former', '--yes'], {
      input: map('former'),
    })
    expect(stderr).toContain('Kubernetes keeps what another app has taken over')
    expect(await uid()).toBe(before)
  },
)

const env = { MUSTER_CONTEXTS: join(directory, 'contexts.yaml') }
/** Runs muster on the laptop. */
const onLaptop = (args: string[], input = ''): Promise<ExecResult> =>
  cluster.host(3).muster(args, { env, input, timeoutMs: TIMEOUT_MS })

/** Authorises a new key, and adds a context on the laptop that connects to `member`. */
async function addContext(name: string, member: LabHost, ...accessFlags: string[]): Promise<void> {
  const key = join(directory, `${name}.pem`)
  const { stdout } = await onLaptop(['operator', 'new', key])
  await apps.server.muster(['operator', 'add', stdout.trim(), ...accessFlags, '--yes'])
  await onLaptop(['context', 'add', name, member.address, '--key', key, '--yes'])
}

it('over remote access, an operator key can apply an app, and a reader key can list apps but not remove one', async () => {
  await addContext('boss', apps.server)
  await addContext('guest', apps.server, '--read-only')
  const applied = await onLaptop(['--cluster', 'boss', 'app', 'apply', '-', '--name', 'afar'], map('afar'))
  expect(applied.stdout, applied.stderr).toBe('afar is applied: 1 object')
  expect((await onLaptop(['--cluster', 'guest', 'app', 'list'])).stdout).toMatch(/^afar +applied /m)
  const denied = await onLaptop(['--cluster', 'guest', 'app', 'remove', 'afar', '--yes'])
  expect([denied.exitCode, denied.stderr]).toEqual([1, expect.stringContaining('a read-only key')])
})

it('`muster app apply --dry-run` warns, on every member, about objects left behind by a removed app of the same name', async () => {
  expect(
    (await onLaptop(['--cluster', 'boss', 'app', 'apply', '-', '--name', 'kept'], map('kept'))).exitCode,
  ).toBe(0)
  const removed = await onLaptop([
    '--cluster',
    'boss',
    'config',
    'remove',
    'distribution.manifests',
    'kept',
    '--yes',
  ])
  expect(removed.exitCode, removed.stderr).toBe(0)
  for (const member of apps.members) {
    await addContext(member.name, member)
    const output = async () => {
      const args = ['--cluster', member.name, 'app', 'apply', '-', '--name', 'kept', '--dry-run']
      const { stdout, stderr } = await onLaptop(args, map('other'))
      return stdout + stderr
    }
    await expect.poll(output, { timeout: TIMEOUT_MS, interval: 1_000 }).toContain('an earlier app named kept')
  }
})
