/** Two of three servers convert OS images from the real Distribution registry, which has a password and no TLS. */
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  CREDENTIALS,
  HTPASSWD,
  PASSWORD,
  registryConfig,
  USERNAME,
} from '../../lab/machines/container-registry.ts'
import { type LabHost, outputOf, succeeded } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { bootSlots, installSlots } from '../../lab/slots/boot-loader.ts'
import { SLOTS_SETTINGS } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import type { OsRelease } from '../../src/core/plan/os.ts'
import { defined } from '../defined.ts'
import { putFile } from '../directories.ts'
import { bootableTree, containerOf, indexOf, tarOf, writeLayout } from '../host/os/images/containers.ts'
import { type Cluster, createCluster, untilReady } from './cluster.ts'

const BASE_BYTES = 20_000_000

let cluster: Cluster
let servers: LabHost[]
let registry: LabHost
/** The digest of the last layer of each tag. */
const lastLayers = new Map<string, string>()

const referenceTo = (tag: string): string => `docker://${registry.address}:5000/os:${tag}`
const skopeoCopy = (host: LabHost, ...args: string[]) =>
  succeeded(host.exec(['skopeo', '--insecure-policy', '--tmpdir', DISK_PATH, 'copy', ...args]))
const dryRun = (server: number, image: string) =>
  cluster.host(server).muster(['upgrade', image, '--dry-run', '--json'])

async function start(host: LabHost, more: object = {}): Promise<void> {
  const entry = {
    host: `${registry.address}:5000`,
    username: USERNAME,
    password_file: 'password',
    plain_http: true,
    ...more,
  }
  await host.startDaemon({
    upArguments: cluster.upWith(host.name, { more: { os: { slots: 'none', registries: [entry] } } }),
  })
}

async function restart(server: number, more: object = {}): Promise<void> {
  await cluster.host(server).stop()
  await start(cluster.host(server), more)
  await untilReady(servers)
}

/** Returns the digest of the converted image, and the bytes that the registry has sent for it. */
async function convert(server: number, image: string): Promise<{ digest: string; downloaded: number }> {
  const before = defined(registry.bytes()).sent
  const { target } = JSON.parse(await outputOf(dryRun(server, image))) as { target: OsRelease }
  return { digest: defined(target.images[0]).digest, downloaded: defined(registry.bytes()).sent - before }
}

beforeAll(async () => {
  cluster = await createCluster({ name: 'registry', hosts: 3, more: { os: SLOTS_SETTINGS } })
  const { lab } = cluster
  servers = [...lab.hosts]
  registry = await lab.addHost()
  const config = registryConfig(`${DISK_PATH}/storage`, lab.share('htpasswd', HTPASSWD), { addr: ':5000' })
  registry.spawn(['docker-registry', 'serve', lab.share('registry.yml', config)])
  await until('the registry listens', async () =>
    (await outputOf(registry.exec(['ss', '-Hltn']))).includes(':5000'),
  )
  const shared = (name: string): string => join(lab.directory, 'shared', name)
  putFile(shared('base/usr/data'), randomBytes(BASE_BYTES))
  const base = tarOf(bootableTree(shared('base')))
  for (const tag of ['v1', 'v2', 'v3']) {
    putFile(shared('last/etc/issue'), randomBytes(1_000))
    const built = containerOf([base, tarOf(shared('last'))])
    lastLayers.set(tag, defined([...built.blobs.keys()].at(-2)))
    writeLayout(shared(tag), built, indexOf([{ built, architecture: 'amd64' }]))
    await skopeoCopy(
      registry,
      '--dest-tls-verify=false',
      '--dest-creds',
      CREDENTIALS,
      `oci:${SHARED_PATH}/${tag}`,
      referenceTo(tag),
    )
  }
  lab.share('password', PASSWORD)
  // The leader refuses an upgrade unless some machine has slots.
  installSlots(
    join(lab.directory, 'host-3/disk/slots'),
    makeSystem(shared('installed.img'), { version: 'v0', diesOn: [] }),
  )
  bootSlots(join(lab.directory, 'host-3/disk/slots'), cluster.host(3).name)
  await Promise.all([start(cluster.host(1)), start(cluster.host(2)), cluster.host(3).startDaemon()])
  await untilReady(servers)
})
afterAll(() => cluster?.lab.destroy())

it('a container image gets the same digest on another server, and from an archive', async () => {
  const { digest, downloaded } = await convert(1, referenceTo('v1'))
  expect(downloaded).toBeGreaterThan(BASE_BYTES)
  expect(await convert(2, referenceTo('v1'))).toMatchObject({ digest })
  await skopeoCopy(cluster.host(2), `oci:${SHARED_PATH}/v1`, `docker-archive:${DISK_PATH}/v1.tar`)
  expect(await convert(2, `${DISK_PATH}/v1.tar`)).toMatchObject({ digest })
})

it('after a change of 1 kB in the last layer, the cluster downloads under 1 MB, even after a restart and on another server', async () => {
  await restart(1)
  const second = await convert(2, referenceTo('v2'))
  const third = await convert(2, referenceTo('v3'))
  expect(second.downloaded + third.downloaded).toBeLessThan(1_000_000)
  expect(second.digest).not.toBe(third.digest)
})

it('a server keeps only the layers of the last image', () => {
  const store = join(cluster.host(2).access.stateDirectory, 'content')
  const kept = [...lastLayers].filter(([, layer]) => existsSync(join(store, layer)))
  expect(kept.map(([tag]) => tag)).toEqual(['v3'])
})

it.each([
  ['plain HTTP is not allowed', { plain_http: false }, 'set `plain_http: true`'],
  ['the login is wrong', { username: 'robit' }, 'the registry rejects the credentials'],
])('an upgrade from the registry says why it fails if %s', async (_, settings, reason) => {
  await restart(2, settings)
  expect(await dryRun(2, referenceTo('v1'))).toMatchObject({
    exitCode: 1,
    stdout: expect.stringContaining(reason),
  })
})
