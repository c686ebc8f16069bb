/**
 * `muster sites apply` on eight one-machine clusters behind NATs. shop-1 runs the real k3s if it can run pods, and shop-2
 * runs the previous muster release. Each test builds on those before it.
 */
import { cpSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { parse, stringify } from 'yaml'
import { installK3s } from '../../lab/k3s/install.ts'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab, STATE_PATH } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { installRelease, PREVIOUS_RELEASE, release } from '../../lab/machines/released.ts'
import { addOffice, OFFICE_KEY, outputOf, REMOTE_SITE_CONFIG } from '../../lab/machines/remote-site.ts'
import { createSites } from '../../lab/machines/sites.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { cachedProgram, TIMEOUT_MS, untilSeen } from '../e2e/cluster.ts'
import { leaveOut } from '../left-out.ts'
import { PROGRAM } from './clusters.ts'
import { FIRST_VERSION } from './machines.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const NAMES = Array.from({ length: 8 }, (_, index) => `shop-${index + 1}`)
const REAL = testedK3s.has.includes('containerd') && testedK3s.images !== null ? testedK3s.binary : null
const REAL_SETTINGS = { args: [...WITH_ADD_ONS, '--disable=traefik,servicelb,local-storage'] }
const HELM = REAL && process.env.HELM_BIN
const EXAMPLE = join(import.meta.dirname, '../../config/examples/fleet')
const APPLY = `sites apply ${SHARED_PATH} --yes --accept-downtime --timeout 5m`
const env = {
  MUSTER_KEY_FILE: OFFICE_KEY,
  PATH: `/usr/bin:/bin:${dirname(HELM || '/')}:${dirname(REAL ?? '/')}`,
}

let lab: Lab
let machines: SlotMachines
let office: Awaited<ReturnType<typeof addOffice>>
const reboots: string[] = []
const shop = (number: number): LabHost => lab.hosts[number - 1] ?? expect.unreachable()

async function muster(line: string, code = 0) {
  const { exitCode, stdout, stderr } = await office.muster(line.split(' '), {
    env,
    timeoutMs: 2 * TIMEOUT_MS,
  })
  expect(exitCode, `${stdout}\n${stderr}`).toBe(code)
  return { stdout, stderr }
}
async function changedBy(line: string, code = 0): Promise<string[]> {
  const { sites } = JSON.parse((await muster(`${line} --json`, code)).stdout)
  return NAMES.filter((_, index) => sites[index]?.changed)
}

/**
 * Writes a fleet.yaml with this OS image, and an app whose container exits after `seconds`. The fake k3s runs no
 * containers, so its sites get only a ConfigMap.
 */
function writeRelease(image: string, seconds = 86_400): void {
  const [metadata, labels] = [{ name: 'till' }, { app: 'till' }]
  const containers = [{ name: 'till', image: 'busybox:1.37.0', command: ['busybox', 'sleep', `${seconds}`] }]
  const template = { metadata: { labels }, spec: { containers, terminationGracePeriodSeconds: 1 } }
  const spec = { selector: { matchLabels: labels }, template }
  lab.share('pods.json', JSON.stringify({ apiVersion: 'apps/v1', kind: 'Deployment', metadata, spec }))
  lab.share(
    'till.json',
    JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { s: `${seconds}` } }),
  )
  const sign = { source: 'example/charts/sign', namespace: 'shop', values: 'example/values/shop-3.yaml' }
  const real = {
    settings: 'real.yaml',
    apps: { till: { source: 'pods.json' }, ...(HELM && { sign }) },
  }
  const fleet = {
    waves: [
      { name: 'pilot', sites: NAMES.slice(0, 1), soak: REAL ? '35s' : '5s' },
      { name: 'early', sites: NAMES.slice(1, 3) },
      { name: 'rest', sites: NAMES.slice(3) },
    ],
    soak: '3s',
    image,
    settings: lab.share('common.yaml', 'muster: {replace_after: 45m}'),
    apps: { till: { source: 'till.json', namespace: 'shop' } },
    sites: REAL ? { 'shop-1': real } : {},
  }
  lab.share('fleet.yaml', stringify(fleet))
}

beforeAll(async () => {
  const program = await cachedProgram()
  // The last two hosts are the rendezvous server and the operator's computer.
  const topology = await createSites(
    Array.from({ length: 10 }, (_, index) => ({
      nat: index === 8 ? null : 'symmetric',
      machines: [index + 1],
    })),
  )
  const ownDirectories = ['/etc', '/var/lib', '/var/log']
  lab = await createLab({ name: 'fleet', hosts: 8, config: '', program, topology, ownDirectories })
  const shared = join(lab.directory, 'shared')
  cpSync(EXAMPLE, join(shared, 'example'), { recursive: true })
  lab.share('real.yaml', stringify({ muster: { distribution: REAL_SETTINGS } }))
  await installK3s(join(shared, 'k3s'), { version: FIRST_VERSION, timeScale: 0.5 })
  if (REAL) await supplyAddOns({ ...lab, hosts: [shop(1)] }, testedK3s.images ?? '')
  const previous = await release(PREVIOUS_RELEASE)
  shop(2).install(installRelease(lab, previous))
  rmSync(previous.directory, { recursive: true })
  office = await addOffice(lab)
  const operators = [await outputOf(office.muster(['operator', 'new', OFFICE_KEY]))]
  const image = (version: string, diesOn: string[] = []) =>
    makeSystem(join(shared, `${version}.img`), { version, diesOn })
  image('v2')
  image(
    'broken',
    lab.hosts.map(({ name }) => name),
  )
  machines = slotMachines({
    lab,
    system: image('v1'),
    upArguments: ({ index }) => ['--config', `${SHARED_PATH}/shop-${index}.yaml`, '--state', STATE_PATH],
    onReboot: ({ index }) => reboots.push(`shop-${index}`),
  })
  for (const [index, name] of NAMES.entries()) {
    const settings = REAL && index === 0 ? { bin: REAL, ...REAL_SETTINGS } : { bin: PROGRAM }
    const more = { ...REMOTE_SITE_CONFIG, operators, os: SLOTS_SETTINGS, settle: '2s' }
    const token = await newToken(program, 1, name)
    lab.share(`${name}.yaml`, configuration({ token, distribution: 'k3s', settings, more }))
    await machines.start(shop(index + 1))
  }
  for (const [index, name] of [...NAMES.entries()].reverse()) {
    await shop(index + 1).untilStatus('it is ready', ({ self }) => self.stage === 'ready', TIMEOUT_MS)
    await muster(`context add ${name} --config ${SHARED_PATH}/${name}.yaml --key ${OFFICE_KEY}`)
  }
})
afterAll(async () => {
  await machines?.stop()
  await lab?.destroy()
})

it('two concurrent runs of `sites apply` finish an OS upgrade that a killed run began, and each online site reboots only once', async () => {
  await machines.cutPower(shop(8))
  writeRelease('v2.img')
  await muster(`${APPLY} --dry-run`, 4)
  const script = `echo $$ >/run/apply.pid; exec ${SHARED_PATH}/muster ${APPLY}`
  const killed = office.office.exec(['sh', '-c', script], {
    env: { ...office.env, ...env },
    timeoutMs: 2 * TIMEOUT_MS,
  })
  const halfway = untilSeen(
    [shop(1), shop(3)],
    'the second wave upgrades',
    async () => (await shop(3).status())?.rollout?.kind === 'os',
  )
  expect(await Promise.race([killed, halfway])).toBe(true)
  await outputOf(office.office.exec(['sh', '-c', 'kill -KILL $(cat /run/apply.pid)']))
  for (const { stdout } of await Promise.all([muster(APPLY, 7), muster(APPLY, 7)]))
    expect(stdout).toContain('shop-8: offline')
  expect(reboots.splice(0).sort()).toEqual(NAMES.slice(0, 7))
})

it('`sites apply` updates only the site that was offline during the previous run, and a further run changes nothing', async () => {
  await machines.restorePower(shop(8))
  await shop(8).untilStatus('it is ready', ({ self }) => self.stage === 'ready', TIMEOUT_MS)
  expect(await changedBy(APPLY)).toEqual(['shop-8'])
  const { stdout, stderr } = await muster(APPLY)
  expect(stdout).toContain('8 passed; nothing to change')
  expect(stderr).not.toContain('soaking')
  expect(reboots.splice(0)).toEqual(['shop-8'])
  expect(JSON.parse((await muster('sites --json')).stdout).sites).toContainEqual(
    expect.objectContaining({
      versions: {
        system: [expect.stringContaining('v2.img')],
        kubernetes: [FIRST_VERSION],
        muster: [expect.any(String)],
      },
      rollouts: [expect.objectContaining({ state: 'done', digests: [expect.any(String)] })],
    }),
  )
})

itNeeds(
  ['containerd', 'images'],
  '`sites apply` stops after the first wave if the new version of an app keeps crashing',
  async () => {
    writeRelease('v2.img', 25)
    expect((await muster(APPLY, 1)).stderr).toMatch(/shop-1: the soak was interrupted twice: the app till/)
    writeRelease('v2.img')
    expect(await changedBy(APPLY)).toEqual(['shop-1'])
  },
)

it('`sites apply` stops after the first wave if the new OS image does not boot, and does not try that image again without --retry', async () => {
  writeRelease('broken.img')
  expect((await muster(APPLY, 1)).stderr).toMatch(/shop-1: the rollout of broken.* is halted.*no driver/)
  expect((await muster(APPLY, 1)).stderr).toContain('add --retry')
  writeRelease('v2.img')
  expect(await changedBy(APPLY)).toEqual(['shop-1'])
  expect(reboots).toEqual(['shop-1'])
})

it('`config apply --wait` returns only after the rollout is done, and reports no change when repeated', async () => {
  const file = lab.share('args.yaml', 'muster: {distribution: {env: {GOGC: "90"}}}')
  const run = async (line: string) =>
    JSON.parse((await muster(`--cluster shop-3 ${line} --yes --accept-downtime --wait --json`)).stdout)
  expect(await run(`config apply ${file}`)).toMatchObject({ changed: true })
  expect(await shop(3).status()).toMatchObject({ act: null, rollout: { state: 'done' } })
  expect(await run(`config apply ${file}`)).toMatchObject({ changed: false })
  expect(await run(`upgrade ${SHARED_PATH}/v2.img`)).toMatchObject({ changed: false })
})

if (!HELM) leaveOut('the example fleet', 'the real k3s and HELM_BIN')
else
  it('`sites apply` deploys the Helm chart and the kustomize overlay of the example fleet.yaml, and a second run changes nothing', async () => {
    // Only shop-1 can run Helm, so it takes the place of the example's shop-3.
    const example = parse(readFileSync(join(EXAMPLE, 'fleet.yaml'), 'utf8'))
    const site = example.sites['shop-3']
    const version = (await shop(1).status())?.distribution.version
    const settings = [
      site.settings,
      '../real.yaml',
      lab.share('version.yaml', stringify({ muster: { distribution: { version } } })),
    ]
    const waves = [{ name: 'all', sites: 'shop-1', soak: '5s' }]
    lab.share(
      'example/fleet.yaml',
      stringify({ ...example, waves, sites: { 'shop-1': { ...site, settings } } }),
    )
    const apply = APPLY.replace(SHARED_PATH, '$&/example')
    expect([await changedBy(apply), await changedBy(apply)]).toEqual([['shop-1'], []])
    const objects = shop(1).exec(`${REAL} kubectl -n shop get configmaps,pods -o yaml`.split(' '))
    expect(await outputOf(objects)).toMatch(/weekdays: 5 to 22.*the airport shop/s)
    lab.share('example/charts/sign/templates/bad.yaml', '{{ .Values.no.such }}')
    expect((await muster(apply, 2)).stderr).toMatch(/fleet.yaml:\d+: sites.shop-1.apps.sign: .*bad.yaml:1/)
  })
