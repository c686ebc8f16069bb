/** Takes a site of the previous release through an update, a stolen key and a disaster. Each test builds on those before it. */
import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import { type Cluster, cachedProgram, startAll, statusOf, untilSeen } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { succeeds } from '../k3s/volume-checks.ts'

const BACKUPS = `${DISK_PATH}/usb`
const APPLY = `sites apply ${SHARED_PATH} --yes`
/** Logs each request, and rate-limits the first one. */
const RECEIVER = `let count = 0
require('node:http').createServer(({ method, url }, response) => {
  require('node:fs').appendFileSync('${DISK_PATH}/requests', method + ' ' + url + '\\n')
  response.writeHead(count++ === 0 ? 429 : 200).end('OK')
}).listen(8070, '127.0.0.1')`

let cluster: Cluster
let shop: LabHost
let spare: LabHost
let laptop: LabHost
let keys: Record<'own' | 'stolen' | 'next', string>

const tryMuster = (host: LabHost, line: string) =>
  host.muster(line.split(' '), {
    env: host === laptop ? { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` } : {},
    timeoutMs: TIMEOUT_MS,
  })
const muster = (host: LabHost, line: string) => succeeds(tryMuster(host, line))
const keysAt = async (host: LabHost) => JSON.parse(await muster(host, 'operator list --json'))
const untilPings = (host: LabHost, count: number) =>
  untilSeen([host], 'the leader pings', async () => {
    const { stdout } = await host.exec(['grep', '-c', 'GET /ping/shop', `${DISK_PATH}/requests`])
    return Number(stdout) >= count
  })

async function writeFolder(operator: string, more: object = {}): Promise<void> {
  const { lab } = cluster
  const settings = [`${SHARED_PATH}/settings.yaml`, { operators: [keys.own, operator] }]
  const sites = { shop: { network: (await statusOf(shop)).cluster.network } }
  const webhook = { url_file: lab.share('webhook', 'http://127.0.0.1:8070/hook'), format: 'slack' }
  const heartbeat = { url_file: lab.share('heartbeat', 'http://127.0.0.1:8070/ping/{site}') }
  const waves = [{ name: 'all', sites: 'shop', soak: '0s' }]
  lab.share('fleet.yaml', stringify({ waves, settings, webhook, heartbeat, sites, ...more }))
}

async function startSite(host: LabHost): Promise<void> {
  host.spawn([process.execPath, '-e', RECEIVER])
  await startAll([host])
  await serversOf(cluster, [host])
}

beforeAll(async () => {
  const more = { remote: {}, backups: { folder: BACKUPS } }
  cluster = await createK3sCluster({ name: 'old-site', hosts: 3, expect: 1, more })
  shop = cluster.host(1)
  spare = cluster.host(2)
  laptop = cluster.host(3)
  const released = await release(PREVIOUS_RELEASE)
  shop.install(installRelease(cluster.lab, released))
  rmSync(released.directory, { recursive: true })
  await shop.exec(['mkdir', BACKUPS])
  await startSite(shop)
  const newKey = (name: string) => muster(laptop, `operator new ${DISK_PATH}/${name}.pem`)
  keys = { own: await newKey('own'), stolen: await newKey('stolen'), next: await newKey('next') }
  await muster(shop, `operator add ${keys.own} --yes`)
  await muster(laptop, `context add shop ${shop.address} --key ${DISK_PATH}/own.pem --yes`)
  cluster.lab.share('settings.yaml', await muster(laptop, '--cluster shop config print'))
})
afterAll(() => cluster?.lab.destroy())

it('a site with the previous release gets its keys and its webhook', async () => {
  await writeFolder(keys.stolen)
  expect(await muster(laptop, APPLY)).toMatch(/1 passed$/)
  expect(await muster(shop, 'events webhook show')).toContain('127.0.0.1:8070')
  expect(await keysAt(shop)).toMatchObject({ operators: [keys.own, keys.stolen] })
})

it('after the update, the site pings, and an old folder does not bring a revoked key back', async () => {
  await shop.stop()
  shop.install(await cachedProgram())
  await shop.startDaemon()
  await serversOf(cluster, [shop])
  await writeFolder(keys.next, { revoked: keys.stolen, labels: { [keys.next]: 'Anna' } })
  expect(await muster(laptop, APPLY)).toMatch(/1 passed$/)
  await writeFolder(keys.stolen)
  expect(await tryMuster(laptop, APPLY)).toMatchObject({
    exitCode: 8,
    stdout: expect.stringMatching(/^shop: no keys are changed/m),
  })
  expect(await keysAt(shop)).toMatchObject({ operators: [keys.own, keys.next], labels: [{ label: 'Anna' }] })
  await untilPings(shop, 2)
})

it('a recovery restores the heartbeat and the revocation, although the new cluster had the revoked key', async () => {
  await muster(shop, 'snapshot save last')
  cpSync(join(shop.access.stateDirectory, '../usb'), join(cluster.lab.directory, 'shared/usb'), {
    recursive: true,
  })
  await cluster.lab.powerOff(shop)
  expect(await tryMuster(laptop, 'sites --max-offline 1s')).toMatchObject({ exitCode: 1 })
  await spare.exec(['cp', '-a', `${SHARED_PATH}/usb`, BACKUPS])
  await startSite(spare)
  await muster(spare, `operator add ${keys.stolen} --yes`)
  await muster(spare, 'snapshot recover --yes')
  expect(await keysAt(spare)).toMatchObject({ operators: [keys.own, keys.next], revoked: [keys.stolen] })
  await untilPings(spare, 1)
})
