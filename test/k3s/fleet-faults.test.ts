/**
 * `muster sites apply` on three sites behind NATs, in which something is always broken. shop-2 has three servers. Each
 * test builds on those before it.
 */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { installK3s } from '../../lab/k3s/install.ts'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab, STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { addOffice, OFFICE_KEY, outputOf, REMOTE_SITE_CONFIG } from '../../lab/machines/remote-site.ts'
import { createSites } from '../../lab/machines/sites.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { cachedProgram, TIMEOUT_MS } from '../e2e/cluster.ts'
import { PROGRAM } from './clusters.ts'
import { FIRST_VERSION } from './machines.ts'

/** The machines of each site. */
const SITES = { 'shop-1': [1], 'shop-2': [2, 3, 4], 'shop-3': [5] }
const APPLY = `sites apply ${SHARED_PATH} --yes --accept-downtime --timeout 10m`
const TILL_PATH = '/api/v1/namespaces/default/configmaps/till'

let lab: Lab
let machines: SlotMachines
let office: Awaited<ReturnType<typeof addOffice>>
let keys: Record<'own' | 'leaver', string>
const reboots: number[] = []
const machine = (number: number): LabHost => lab.hosts[number - 1] ?? expect.unreachable()
const siteOf = ({ index }: LabHost): string | undefined =>
  Object.entries(SITES).find(([, numbers]) => numbers.includes(index))?.[0]

async function muster(line: string, code = 0): Promise<string> {
  const options = { env: { MUSTER_KEY_FILE: OFFICE_KEY }, timeoutMs: 3 * TIMEOUT_MS }
  const { exitCode, stdout, stderr } = await office.muster(line.split(' '), options)
  expect(exitCode, `${stdout}\n${stderr}`).toBe(code)
  return `${stdout}\n${stderr}`
}

const configMap = (name: string, price: string): string =>
  stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name }, data: { price } })

function writeFolder(price: string, more: object = {}): void {
  const waves = [
    { name: 'pilot', sites: ['shop-1', 'shop-2'] },
    { name: 'rest', sites: 'shop-*' },
  ]
  const apps = { pos: { source: lab.share('till.yaml', configMap('till', price)) } }
  lab.share('fleet.yaml', stringify({ waves, soak: '3s', apps, ...more }))
}

const priceAt = async (number: number): Promise<unknown> =>
  JSON.parse((await callAs(machine(number), ADMINS.k3s, 'GET', TILL_PATH)).text).data?.price

beforeAll(async () => {
  const program = await cachedProgram()
  // The last two hosts are the rendezvous server and the operator's computer.
  const topology = await createSites([
    ...Object.values(SITES).map((numbers) => ({ nat: 'symmetric' as const, machines: numbers })),
    { nat: null, machines: [6] },
    { nat: 'symmetric', machines: [7] },
  ])
  const ownDirectories = ['/etc', '/var/lib', '/var/log']
  lab = await createLab({ name: 'fleet-faults', hosts: 5, config: '', program, topology, ownDirectories })
  const shared = join(lab.directory, 'shared')
  await installK3s(join(shared, 'k3s'), { version: FIRST_VERSION, timeScale: 0.5 })
  office = await addOffice(lab)
  const newKey = (file: string): Promise<string> => outputOf(office.muster(['operator', 'new', file]))
  keys = { own: await newKey(OFFICE_KEY), leaver: await newKey(`${DISK_PATH}/leaver.pem`) }
  makeSystem(join(shared, 'v2.img'), { version: 'v2', diesOn: [] })
  machines = slotMachines({
    lab,
    system: makeSystem(join(shared, 'v1.img'), { version: 'v1', diesOn: [] }),
    upArguments: (host) => ['--config', `${SHARED_PATH}/${siteOf(host)}.yaml`, '--state', STATE_PATH],
    onReboot: ({ index }) => reboots.push(index),
  })
  const more = { ...REMOTE_SITE_CONFIG, operators: Object.values(keys), os: SLOTS_SETTINGS, settle: '2s' }
  for (const [name, numbers] of Object.entries(SITES)) {
    const token = await newToken(program, numbers.length, name)
    lab.share(`${name}.yaml`, configuration({ token, distribution: 'k3s', settings: { bin: PROGRAM }, more }))
    for (const number of numbers) await machines.start(machine(number))
  }
  for (const [name, numbers] of Object.entries(SITES)) {
    for (const number of numbers)
      await machine(number).untilStatus('it is ready', ({ self }) => self.stage === 'ready', 2 * TIMEOUT_MS)
    await muster(`context add ${name} --config ${SHARED_PATH}/${name}.yaml --key ${OFFICE_KEY}`)
  }
})
afterAll(async () => {
  await machines?.stop()
  await lab?.destroy()
})

it('`sites apply` refuses a renamed app until the folder retires the old name, and the object survives the rename', async () => {
  await muster(
    `--cluster shop-1 app apply ${lab.share('old.yaml', configMap('till', '1'))} --name till --yes`,
  )
  writeFolder('2')
  expect(await muster(`${APPLY} --dry-run`, 1)).toContain('add `retire: [OLD-NAME]`')
  const uid = async () =>
    JSON.parse((await callAs(machine(1), ADMINS.k3s, 'GET', TILL_PATH)).text).metadata.uid
  const before = await uid()
  writeFolder('2', { retire: ['till'] })
  expect(await muster(APPLY)).toContain('shop-1: app till would be removed\n')
  expect([await uid(), await priceAt(1)]).toEqual([before, '2'])
  expect(await muster('--cluster shop-1 app list')).not.toMatch(/^till /m)
})

it('`sites init` writes a folder whose dry run shows no change, until someone changes a field in Kubernetes', async () => {
  await muster(`sites init ${DISK_PATH}/first`)
  expect(await muster(`sites apply ${DISK_PATH}/first --dry-run`)).toContain('3 current; nothing to change')
  await callAs(machine(5), ADMINS.k3s, 'PATCH', TILL_PATH, { data: { price: '9' } })
  expect(await muster(`sites apply ${DISK_PATH}/first --dry-run`, 4)).toMatch(
    /shop-3: .*with kubectl.*data.price/,
  )
})

it('an app that was broken before the release holds up neither a new app version nor the revocation of a key', async () => {
  const job = { apiVersion: 'batch/v1', kind: 'Job', metadata: { name: 'kiosk' }, spec: { template: {} } }
  await muster(`--cluster shop-1 app apply ${lab.share('kiosk.yaml', stringify(job))} --yes`)
  const sites = { 'shop-3': { settings: { operators: Object.values(keys) } } }
  writeFolder('3', { revoked: [keys.leaver], sites })
  expect(await muster(APPLY)).toContain('shop-1 has a fault that is older than the release: the app kiosk')
  expect(await priceAt(5)).toBe('3')
  for (const name of Object.keys(SITES))
    expect(await muster(`--cluster ${name} operator list`)).not.toContain(keys.leaver)
})

it('an app reaches the last wave while the image waits for a window, and the site with a dead server reboots no other server', async () => {
  await machines.cutPower(machine(4))
  const isDown = ({ nodes, cluster }: NonNullable<Awaited<ReturnType<LabHost['status']>>>): boolean =>
    cluster.leader !== null && nodes.some(({ alive }) => !alive)
  for (const number of [2, 3]) await machine(number).untilStatus('a server is down', isDown, TIMEOUT_MS)
  const hour = String((new Date().getHours() + 12) % 24).padStart(2, '0')
  writeFolder('4', { image: 'v2.img', sites: { 'shop-1': { window: `${hour}:00-${hour}:59` } } })
  expect(await muster(`${APPLY} --exit-if-scheduled`, 5)).toMatch(/shop-2: blocked/)
  expect([await priceAt(1), await priceAt(2), await priceAt(5), reboots]).toEqual(['4', '4', '4', []])
})

it('a pilot that has gone offline halts the later waves of every run, until it is skipped', async () => {
  await machines.cutPower(machine(1))
  writeFolder('5')
  expect(await muster(APPLY.replace('10m', '1m'), 1)).toContain('add --skip shop-1')
  expect(await priceAt(5)).toBe('4')
  await muster(`${APPLY} --skip shop-1`)
  expect([await priceAt(5), reboots]).toEqual(['5', []])
})
