/** The steps of the disaster recovery scenario, which a test and the benchmark share. Each throws if a check fails. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { checkNoLostNodes, checkPodAddresses, checkRestoreInPlace } from '../k3s/restore-checks.ts'
import { EXAMPLE_APP, TILL_APP } from '../k3s/with-add-ons.ts'
import { writeImages } from '../kubernetes/images.ts'
import type { LabHost, StartOptions } from '../machines/host.ts'
import { STATE_PATH } from '../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import { ADDRESS, APPS, eventually, outputOf, type RecoverySite, TIMEOUT_MS } from './site.ts'

const SHOP = EXAMPLE_APP.replace(/image: \S+/, 'image: shop:1')
const MENU = EXAMPLE_APP.replaceAll(/(name|app): shop/g, '$1: menu')
  .replace('the shop.', 'the {{ .Release.Name }}.')
  .replace('replicas: 3', 'replicas: 2')
  .replace('- http:', '- host: menu.test\n      http:')
/** Appends rows with random values, so that the app cannot recreate the same rows after losing its data. */
const WRITER =
  'echo the till. >index.html; : >>rows; while busybox sleep 2; do echo $(busybox wc -l <rows) $RANDOM$RANDOM >>rows; done &'
const TILL = TILL_APP.replace(/busybox cat \/proc\/sys.*/, () => WRITER)
  .replace('-h /www', '-h /www/till')
  .replace('- http: {paths: [{path: /till', '- host: till.test\n      http: {paths: [{path: /')
const QUIET_MS = 12_000

export const first = ({ servers }: RecoverySite): LabHost => servers[0] ?? assert.fail('there is no server')
const run = (host: LabHost, line: string) => host.muster(line.split(' '), { timeoutMs: 2 * TIMEOUT_MS })

export async function muster(site: RecoverySite, line: string, host = first(site)): Promise<string> {
  const running = run(host, line)
  const { stdout, stderr } = await running
  site.log(`${host.name}$ muster ${line}\n${stderr}\n${stdout}`)
  return await outputOf(running)
}

export const kubectlOf =
  (site: RecoverySite) =>
  (words: readonly string[], input = '') =>
    outputOf(first(site).exec([site.programs.k3s, 'kubectl', ...words], { input }))
const helm = (site: RecoverySite, ...words: string[]) =>
  outputOf(
    first(site).exec([site.programs.helm, ...words], {
      env: { KUBECONFIG: '/etc/rancher/k3s/k3s.yaml', HOME: DISK_PATH },
    }),
  )

/** Requests a page from the client's machine. */
export const page = ({ lab }: RecoverySite, address: string, app: string, path = '') =>
  outputOf(
    (lab.hosts.at(-1) ?? assert.fail()).exec([
      'curl',
      '-fsS',
      '-m',
      '10',
      '-H',
      `Host: ${app}.test`,
      `http://${address}/${path}`,
    ]),
  )

/** Does not retry, because the apps must answer with their data as soon as the recovery command has returned. */
export async function checkApps(
  site: RecoverySite,
  addresses = [ADDRESS, ...site.servers.map(({ address }) => address)],
): Promise<void> {
  for (const address of addresses) {
    for (const app of APPS) assert.match(await page(site, address, app), new RegExp(`the ${app}\\.`))
    assert.equal((await page(site, address, 'till', 'rows')).slice(0, site.rows.length), site.rows)
  }
}

const lastFailure = ({ requests }: RecoverySite, from: number, apps: readonly string[]): number =>
  requests.reduce(
    (last, { site, at, failure }) => (failure !== null && apps.includes(site) ? Math.max(last, at) : last),
    from,
  )

/** Waits until the client's requests succeed, and returns the seconds from `from` to the last one that failed. */
export async function untilAnswering(site: RecoverySite, from: number, apps = APPS): Promise<number> {
  await eventually(
    `${apps} answer`,
    () => (site.requests.at(-1)?.at ?? 0) > lastFailure(site, from, apps) + QUIET_MS,
  )
  return (lastFailure(site, from, apps) - from) / 1_000
}

async function form(hosts: readonly LabHost[], options: StartOptions = {}): Promise<void> {
  for (const host of hosts) if (!host.running) await host.startDaemon(options)
  for (const host of hosts)
    await eventually(`${host.name} is ready`, async () => (await host.status())?.self.stage === 'ready')
}

const backupsOn = async (host: LabHost): Promise<{ id: string; name: string; cluster: string }[]> =>
  JSON.parse(await outputOf(run(host, 'snapshot list --json'))).backups
export const tillVolume = async (site: RecoverySite): Promise<{ machine: string; offSite: unknown }> =>
  JSON.parse(await outputOf(run(first(site), 'volume list --json'))).volumes[0]

async function saveRows(site: RecoverySite): Promise<void> {
  site.rows = await page(site, ADDRESS, 'till', 'rows')
  assert.match(site.rows, /^0 \d+\n1 \d+/)
  await muster(site, 'volume save till')
}

/** Forms the first cluster, installs its apps and backs up the volume, with commands that the previous release has too. */
export async function installApps(site: RecoverySite): Promise<void> {
  const { lab } = site
  await form(site.servers)
  await muster(site, `config set address ${ADDRESS} volume_backups 15m --yes`)
  await muster(site, `operator add ${await muster(site, `operator new ${DISK_PATH}/key.pem`)} --yes`)
  await writeImages(join(lab.directory, 'shared/shop.tar'), [
    { names: ['shop:1'], files: ['/usr/bin/busybox'], command: ['busybox'] },
  ])
  await muster(
    site,
    `app apply ${lab.share('shop.yaml', `${SHOP}---\n${TILL}`)} --image ${SHARED_PATH}/shop.tar --yes`,
  )
  mkdirSync(join(lab.directory, 'shared/menu/templates'), { recursive: true })
  lab.share('menu/Chart.yaml', 'apiVersion: v2\nname: menu\nversion: 1.0.0\n')
  lab.share('menu/templates/menu.yaml', MENU)
  await helm(site, 'install', 'menu', `${SHARED_PATH}/menu`)
  await untilAnswering(site, Date.now())
  // On a busy host, backing up even a small volume can exceed the default limit for pausing its pods.
  await kubectlOf(site)(['annotate', 'pvc', 'till', 'muster.dev/backup-pause=30s'])
  await saveRows(site)
}

/** Sets up the first cluster, and waits until muster has automatically backed it up off site. */
export async function setUpFirstCluster(site: RecoverySite): Promise<void> {
  await installApps(site)
  await eventually('the till is off site with its app', async () => (await tillVolume(site)).offSite)
}

/** Recovers the live cluster's backup on a trial machine in the same network. */
export async function drill(site: RecoverySite): Promise<void> {
  const trial = site.lab.hosts[6] ?? assert.fail()
  await form([trial], { upArguments: ['--config', `${SHARED_PATH}/drill.yaml`, '--state', STATE_PATH] })
  const report = await muster(site, `snapshot recover --token-file ${SHARED_PATH}/live-token --yes`, trial)
  assert.match(report, /a drill leaves the address/)
  await checkApps(site, [trial.address])
  await muster(site, 'volume save till', trial)
  const { cluster } = (await trial.status()) ?? assert.fail()
  assert.equal(cluster.address, undefined)
  await site.lab.powerOff(trial)
  const live = (await first(site).status())?.cluster.id ?? assert.fail()
  for (const list of ['snapshot list --json', 'volume list till --json']) {
    const { backups }: { backups: { cluster: string }[] } = JSON.parse(await outputOf(run(first(site), list)))
    assert.deepEqual([...new Set(backups.map((backup) => backup.cluster))], [live])
  }
  await checkApps(site)
}

export async function loseAllMachines(site: RecoverySite): Promise<void> {
  await saveRows(site)
  await Promise.all(site.servers.map((host) => site.lab.powerOff(host)))
  site.servers = site.lab.hosts.slice(3, 6)
  await form(site.servers)
  await eventually('the status shows the command', async () =>
    /muster\s+snapshot\s+recover`/.test((await run(first(site), 'status')).stdout),
  )
  // The empty cluster's backup is now the newest one in the bucket.
  await muster(site, 'snapshot save empty')
}

/** Returns the seconds from the command until all apps answer, and until the command returns. */
export async function recover(site: RecoverySite): Promise<{ answered: number; returned: number }> {
  const before = await backupsOn(first(site))
  const from = Date.now()
  const report = await muster(site, 'snapshot recover --yes')
  const returned = (Date.now() - from) / 1_000
  await checkApps(site)
  const answered = await untilAnswering(site, from)
  site.log(`all apps answered after ${answered} s, and the command returned after ${returned} s`)
  assert.match(report, /Everything in the backup came back/)
  assert.match(await helm(site, 'status', 'menu'), /STATUS: deployed/)
  assert.match(await muster(site, 'config print --plan'), /12D3KooW.*volume_backups: 900s/s)
  assert.match(await muster(site, 'snapshot list'), /after-restore-.*s3:.*this cluster/)
  const after = await backupsOn(first(site))
  for (const { id, name } of before)
    assert(
      after.some((backup) => backup.id === id),
      `${name} is gone`,
    )
  // A DaemonSet's Pod object can outlive its deleted Node, until Kubernetes' garbage collector removes the object.
  const names = site.servers.map(({ name }) => name)
  await eventually('nothing is left of the lost Nodes', () => checkNoLostNodes(kubectlOf(site), names))
  await checkPodAddresses(kubectlOf(site))
  return { answered, returned }
}

/** Returns the outage of each power cut in seconds. An app with a local volume has to wait for its own machine. */
export async function cutEachServer(site: RecoverySite): Promise<number[]> {
  const outages: number[] = []
  const { machine } = await tillVolume(site)
  for (const host of site.servers) {
    for (const selector of ['app=shop', 'app=menu', 'app.kubernetes.io/name=traefik'])
      await eventually(`${selector} runs on two machines`, async () => {
        const pods = await kubectlOf(site)(['get', 'pods', '-A', '-o', 'wide', '-l', selector])
        return site.servers.filter(({ name }) => new RegExp(`1/1 +Running .* ${name} `).test(pods)).length > 1
      })
    await untilAnswering(site, Date.now())
    const apps = APPS.filter((app) => app !== 'till' || host.name !== machine)
    const from = Date.now()
    await site.lab.powerOff(host)
    outages.push(await untilAnswering(site, from, apps))
    site.log(`power cut of ${host.name}: ${apps} answered after ${outages.at(-1)} s`)
    await site.lab.powerOn(host)
    await form(site.servers)
    // In a recovered cluster, this command only waits until everything works.
    await muster(site, 'snapshot recover --yes')
  }
  await checkApps(site)
  return outages
}

export const restoreInPlace = (site: RecoverySite): Promise<void> =>
  checkRestoreInPlace(kubectlOf(site), site.servers)

/** Cuts the power of all servers while k3s loads the backup, and then repeats the command. */
export async function cutDuringRestore(site: RecoverySite): Promise<void> {
  const kubectl = kubectlOf(site)
  await muster(site, 'snapshot save before-the-cut')
  await kubectl(['create', 'configmap', 'too-late'])
  const interrupted = run(first(site), 'snapshot recover before-the-cut --yes')
  const isLoading = `until ls -d /var/lib/rancher/k3s/server/db/reset-flag; do sleep 0.05; done`
  await outputOf(first(site).exec(['sh', '-c', isLoading], { timeoutMs: TIMEOUT_MS }))
  await Promise.all(site.servers.map((host) => site.lab.powerOff(host)))
  assert.notEqual((await interrupted).exitCode, 0)
  for (const host of site.servers) await site.lab.powerOn(host)
  for (const host of site.servers) await host.startDaemon()
  await eventually('the restore continues', async () => (await first(site).status())?.restore)
  await muster(site, 'snapshot recover --yes')
  await checkApps(site)
  assert.doesNotMatch(await kubectl(['get', 'configmaps']), /too-late/)
}
