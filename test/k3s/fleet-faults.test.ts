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
import { cachedProgram, TIMEOUT_MS, untilSeen } from '../e2e/cluster.ts'
import { PROGRAM } from './clusters.ts'
import { FIRST_VERSION } from './machines.ts'

/** The machines of each site. */
const SITES = { 'shop-1': [1], 'shop-2': [2, 3, 4], 'shop-3': [5] }
const APPLY = `sites apply ${SHARED_PATH} --yes --accept-downtime --timeout 10m`
const TILL_PATH = '/api/v1/namespaces/default/configmaps/till'
const JOB_PATH = '/apis/batch/v1/namespaces/default/jobs/migration'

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

/** The fake k3s runs no containers, so a Job stays unfinished until a test sets its status. */
const jobFile = (name: string): string =>
  lab.share(
    `${name}.yaml`,
    stringify({ apiVersion: 'batch/v1', kind: 'Job', metadata: { name }, spec: { template: {} } }),
  )

function closedWindow(): string {
  const hour = String((new Date().getHours() + 12) % 24).padStart(2, '0')
  return `${hour}:00-${hour}:59`
}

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
  for (const version of ['v2', 'trial']) makeSystem(join(shared, `${version}.img`), { version, diesOn: [] })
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
  await muster(`--cluster shop-1 app apply ${jobFile('kiosk')} --yes`)
  const sites = { 'shop-3': { settings: { operators: Object.values(keys) } } }
  writeFolder('3', { revoked: [keys.leaver], sites })
  expect(await muster(APPLY)).toContain('shop-1 has a fault that is older than the release: the app kiosk')
  expect(await priceAt(5)).toBe('3')
  for (const name of Object.keys(SITES))
    expect(await muster(`--cluster ${name} operator list`)).not.toContain(keys.leaver)
})

it('a dry run shows a replaced hot fix, resets, a refused site’s differences, ignored keys, other apps and contexts in no wave', async () => {
  const hotFix = lab.share('hot-fix.yaml', configMap('till', '0'))
  await muster(`--cluster shop-1 app apply ${hotFix} --name pos --why giveaway --yes`)
  await muster('--cluster shop-3 config set admission approve max_nodes 20 --yes')
  const printed = await outputOf(office.muster(['--cluster', 'shop-1', 'config', 'print']))
  const sites = {
    'shop-1': { settings: [lab.share('printed.yaml', printed), { backups: { keep: 3 } }] },
    'shop-3': { settings: { distribution: { env: { GOGC: '90' } } } },
  }
  writeFolder('3', { waves: [{ name: 'all', sites: Object.keys(sites) }], sites })
  const preview = await muster(`sites apply ${SHARED_PATH} --dry-run --diff --prune`, 1)
  expect(preview).toMatch(/shop-1: it replaces version .*giveaway.*- data.price: 0.*\+ data.price: 3/s)
  expect(preview).toContain('shop-3: max_nodes: 20 → 1000 (reset to the default')
  expect(preview).toContain('shop-3: settings that the folder does not set, and that stay: admission')
  expect(preview).toMatch(/shop-3: [^\n]*GOGC.*--accept-downtime/s)
  expect(preview).toContain('backups.keep is ignored')
  expect(preview).toContain('shop-1: apps that the folder does not name: kiosk')
  expect(preview).toContain('in no wave: shop-2')
})

it('a paused rollout is reported, and keeps neither an app nor a revocation from its site and the site’s neighbour', async () => {
  await muster(`--cluster shop-3 operator add ${keys.leaver} --yes`)
  await muster(
    `--cluster shop-3 upgrade ${SHARED_PATH}/trial.img --window ${closedWindow()} --accept-downtime --yes`,
  )
  await muster('--cluster shop-3 rollout pause')
  writeFolder('4', { waves: [{ name: 'all', sites: ['shop-1', 'shop-3'] }], revoked: [keys.leaver] })
  expect(await muster(APPLY)).toMatch(/^ {2}shop-3: the rollout of .* is paused/m)
  expect([await priceAt(1), await priceAt(5)]).toEqual(['4', '4'])
  expect(await muster('--cluster shop-3 operator list')).not.toContain(keys.leaver)
  await muster('--cluster shop-3 rollout abort --os --yes')
})

it('a site that goes offline during the soak of the second wave halts every run, and counts as closed once it was skipped', async () => {
  const waves = [
    { name: 'pilot', sites: 'shop-1' },
    { name: 'early', sites: 'shop-3', soak: '10m' },
    { name: 'rest', sites: 'shop-2' },
  ]
  const apply = APPLY.replace('10m', '1m')
  writeFolder('5', { waves })
  const cutOff = async (): Promise<void> => {
    await untilSeen([machine(5)], 'shop-3 has the release', async () => (await priceAt(5)) === '5')
    await machines.cutPower(machine(5))
  }
  const [output] = await Promise.all([muster(apply, 1), cutOff()])
  expect(output).toContain('check whether the release has cut the site off')
  expect(await muster(apply, 1)).toContain('add --skip shop-3')
  expect(await priceAt(2)).toBe('3')
  await muster(`${apply} --skip shop-3`)
  writeFolder('6', { waves })
  expect(await muster(apply, 7)).toContain('Run the command again later for shop-3')
  expect(await priceAt(2)).toBe('6')
})

it('a run neither resets a setting at a site that returns after the preview, nor authorizes a key that was removed after it', async () => {
  await muster(`--cluster shop-2 operator add ${keys.leaver} --yes`)
  const waves = [
    { name: 'pilot', sites: 'shop-1' },
    { name: 'rest', sites: 'shop-*' },
  ]
  const sites = {
    'shop-1': { apps: { migration: { source: jobFile('migration') } } },
    'shop-2': { settings: { operators: Object.values(keys) } },
  }
  writeFolder('7', { waves, sites, settings: { replace_after: '45m' } })
  const interfere = async (): Promise<void> => {
    const hasJob = async () => (await callAs(machine(1), ADMINS.k3s, 'GET', JOB_PATH)).status === 200
    await untilSeen([machine(1)], 'the pilot waits for its Job', hasJob)
    await machines.restorePower(machine(5))
    await muster(`--cluster shop-2 operator remove ${keys.leaver} --yes`)
    await machine(5).untilStatus('it is ready', ({ self }) => self.stage === 'ready', TIMEOUT_MS)
    const status = { conditions: [{ type: 'Complete', status: 'True', reason: '', message: '' }] }
    await callAs(machine(1), ADMINS.k3s, 'PATCH', JOB_PATH, { status })
  }
  const [output] = await Promise.all([muster(`${APPLY} --prune`, 8), interfere()])
  expect(output).toMatch(/shop-3: replace_after: .* 2700s/)
  expect(output).toContain('shop-3: not changed, because the preview did not show the reset of max_nodes')
  expect(output).toContain(
    `shop-2: no keys are changed, because the folder lists the revoked key ${keys.leaver}`,
  )
  expect(await muster('--cluster shop-3 config print')).toContain('admission: approve')
  expect(await muster('--cluster shop-2 operator list')).not.toContain(keys.leaver)
})

it('an app reaches the last wave while the image waits for a window, and the site with a dead server reboots no other server', async () => {
  await machines.cutPower(machine(4))
  const isDown = ({ nodes, cluster }: NonNullable<Awaited<ReturnType<LabHost['status']>>>): boolean =>
    cluster.leader !== null && nodes.some(({ alive }) => !alive)
  for (const number of [2, 3]) await machine(number).untilStatus('a server is down', isDown, TIMEOUT_MS)
  writeFolder('8', { image: 'v2.img', sites: { 'shop-1': { window: closedWindow() } } })
  expect(await muster(`${APPLY} --exit-if-scheduled`, 8)).toMatch(/shop-2: blocked/)
  expect([await priceAt(1), await priceAt(2), await priceAt(5), reboots]).toEqual(['8', '8', '8', []])
})

it('a pilot that has gone offline halts the later waves of every run, until it is skipped', async () => {
  await machines.cutPower(machine(1))
  writeFolder('10')
  expect(await muster(APPLY.replace('10m', '1m'), 1)).toContain('add --skip shop-1')
  expect(await priceAt(5)).toBe('8')
  await muster(`${APPLY} --skip shop-1`)
  expect([await priceAt(5), reboots]).toEqual(['10', []])
})
