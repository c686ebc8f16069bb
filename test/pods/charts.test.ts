/** Helm charts as apps on one server with the real k3s and Helm. Each test builds on those before it. */
import { randomBytes } from 'node:crypto'
import { readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab, STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { eventually, outputOf, TIMEOUT_MS } from '../../lab/recovery/site.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { hook, TILL_FILES, writeChart } from '../k3s/till-chart.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'with the real k3s and Helm,'
const HELM = fileIn(process.env, 'HELM_BIN') ?? ''
const BACKUPS = `${DISK_PATH}/backups`
const TILL = `${SHARED_PATH}/till`
const LICENCE = 'k7Qz-licence-of-the-shop'
const SOON = { timeout: 360_000, interval: 1_000 }
const MENU = {
  'templates/menu.yaml':
    'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Release.Name }}\ndata:\n  dish: {{ .Values.dish }}\n',
}
const env = {
  HOME: DISK_PATH,
  PATH: `${DISK_PATH}:${dirname(HELM)}:/usr/bin`,
  KUBECONFIG: '/etc/rancher/k3s/k3s.yaml',
}

let lab: Lab
let server: LabHost
let laptop: LabHost
/** The generated password and the content of the volume. */
let data = ''

const shared = (path = ''): string => join(lab.directory, 'shared', path)
const values = (text: string): string => `--values ${lab.share('values.yaml', text)}`
const helm = (line: string, host = server) => outputOf(host.exec([HELM, ...line.split(' ')], { env }))
const kubectl = (line: string) =>
  outputOf(server.exec([testedK3s.binary ?? '', 'kubectl', '-n', 'shop', ...line.split(' ')]))
const page = async () =>
  (await laptop.exec(['curl', '-sm', '3', `http://${server.address}:30080`])).stdout.trim()
const expectVersion = (version: string) => expect.poll(page, SOON).toBe(`${version} ${data}`)
const repository = (): string => `--repo http://${laptop.address}:8000 --plain-http`

/** Runs muster on a machine. Only the laptop has Helm. */
async function muster(line: string, host = server): Promise<ExecResult> {
  const result = await host.muster(line.split(' '), {
    env: host === laptop ? env : {},
    timeoutMs: TIMEOUT_MS,
  })
  process.stderr.write(`${host.name}$ muster ${line}\n${result.stderr}\n${result.stdout.slice(0, 2_000)}\n`)
  return result
}
const app = (line: string) => muster(`--cluster shop app ${line}`, laptop)
const failure = (exitCode: number, text: RegExp) => ({ exitCode, stderr: expect.stringMatching(text) })

async function start(config: string): Promise<void> {
  await outputOf(server.exec(['mkdir', '-p', BACKUPS]))
  await server.startDaemon({ upArguments: ['--config', `${SHARED_PATH}/${config}`, '--state', STATE_PATH] })
  await eventually('the server is ready', async () => (await server.status())?.self.stage === 'ready')
}

async function publish(
  name: string,
  version: string,
  files: Parameters<typeof writeChart>[3],
): Promise<void> {
  writeChart(shared(name), name, version, files)
  await execa(HELM, ['package', shared(name), '--destination', shared()])
}

async function createMachines(): Promise<void> {
  const program = await cachedProgram()
  const token = await newToken(program, 1)
  const args = [...WITH_ADD_ONS, '--disable=traefik']
  const configWith = (manifests: object[]): string =>
    configuration({
      token,
      distribution: 'k3s',
      settings: { bin: testedK3s.binary, args, manifests },
      more: { remote: {}, volume_backups: '1h', backups: { folder: BACKUPS } },
    })
  lab = await createLab({
    name: 'charts',
    hosts: 2,
    program,
    config: configWith([]),
    ownDirectories: ['/etc', '/var/lib', '/var/log'],
  })
  await supplyAddOns(lab, testedK3s.images ?? '')
  server = lab.hosts[0] ?? expect.fail()
  laptop = await lab.addHost()
  await outputOf(
    laptop.exec([
      'ln',
      '-s',
      fileIn(process.env, 'KUBECTL_BIN') ?? testedK3s.binary ?? '',
      `${DISK_PATH}/kubectl`,
    ]),
  )
  await publish('menu', '1.0.0', { ...MENU, 'photo.bin': randomBytes(700 * 1024) })
  for (const version of ['1.0.0', '1.1.0', '1.2.0']) await publish('till', version, TILL_FILES)
  await execa(HELM, ['repo', 'index', shared()])
  laptop.spawn(['busybox', 'httpd', '-f', '-p', '8000', '-h', SHARED_PATH])
  const registry = 'version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: ":5000"}\n'
  laptop.spawn([
    'sh',
    '-c',
    `exec docker-registry serve ${lab.share('registry.yml', registry)} >/dev/null 2>&1`,
  ])
  lab.share('first.yaml', configWith([{ file: 'menu-1.0.0.tgz', namespace: 'shop', values: 'dish: soup' }]))
  lab.share('second.yaml', configWith([]))
}

async function setUp(): Promise<void> {
  await createMachines()
  await start('first.yaml')
  for (const [name, flag] of [
    ['shop', ''],
    ['reader', ' --read-only'],
  ]) {
    const key = await outputOf(muster(`operator new ${DISK_PATH}/${name}.pem`, laptop))
    await outputOf(muster(`operator add ${key} --yes${flag}`))
    await outputOf(
      muster(`context add ${name} ${server.address} --key ${DISK_PATH}/${name}.pem --yes`, laptop),
    )
  }
}

if (HELM === '') leaveOut(NAME, 'HELM_BIN')
else
  describeNeeds(['containerd', 'images'], NAME, () => {
    beforeAll(setUp)
    afterAll(() => lab?.destroy())

    it('`app apply` installs a chart archive, including its CRD but not its test hook, on a server that has no Helm CLI', async () => {
      expect(await outputOf(muster(`app apply ${TILL}-1.0.0.tgz --namespace shop --wait`))).toContain(
        'till is ready',
      )
      await expect.poll(page, SOON).toMatch(/^1\.0\.0 \w{20} [\w-]{36}$/)
      data = (await page()).slice('1.0.0 '.length)
      expect(await helm('list -n shop')).toMatch(/deployed\s+till-1\.0\.0/)
      const objects = await kubectl('get pods,crds -o name')
      expect(objects).toMatch(/pod\/migrate.*scales\.shop\.example/s)
      expect(objects).not.toContain('smoke-test')
    })

    it('a chart of 700 KiB is installed from the cloud-config', async () => {
      await expect.poll(() => kubectl('get configmap menu -o jsonpath={.data.dish}'), SOON).toBe('soup')
    })

    it('`app apply` upgrades a release to a chart version from a Helm repository, and uploads the container image given with --image', async () => {
      await writeImages(shared('till.tar'), [
        { names: ['till:2'], files: ['/usr/bin/busybox'], command: ['busybox'] },
      ])
      const line = `apply till ${repository()} --version 1.1.0 --image ${TILL}.tar`
      expect(await app(`${line} --dry-run`)).toMatchObject(failure(2, /till:2/))
      await outputOf(app(`${line} ${values('image: {name: till, tag: 2}\nclaims: [books, archive]')}`))
      await expectVersion('1.1.0')
    })

    it('if a pre-upgrade hook fails, the previous chart version keeps running with its data, and muster pauses the Helm job’s retries', async () => {
      expect(await app(`apply ${TILL} ${values('migration: exit 1')} --yes`)).toMatchObject(
        failure(1, /pre-upgrade hooks failed/),
      )
      await expect
        .poll(() => kubectl('-n kube-system get job helm-install-till -o json'), SOON)
        .toContain('muster.dev/paused')
      await expectVersion('1.1.0')
    })

    it('a Helm value that appears in a template error is shown to a user with an operator key, but not to a user with a reader key', async () => {
      expect(await app(`apply ${TILL} ${values(`reject: ${LICENCE}`)} --yes`)).toMatchObject(
        failure(1, /Helm cannot deploy.*has\s+expired/s),
      )
      expect(await outputOf(app('list'))).toContain(LICENCE)
      const seen = []
      for (const line of ['app list', 'status --json', 'events', 'logs'])
        seen.push((await laptop.muster(['--cluster', 'reader', ...line.split(' ')], { env })).stdout)
      expect(seen[0]).toMatch(/till +refused/)
      expect(seen).not.toContain('')
      expect(seen.join()).not.toContain(LICENCE)
    })

    it('a user with a reader key can read an app’s log, but not the log of the Helm job that installs the app', async () => {
      const reader = (line: string) => muster(`--cluster reader kubectl ${line}`, laptop)
      const log = '-n kube-system logs job/helm-install-till'
      await expect.poll(() => kubectl(log), SOON).toContain(LICENCE)
      await expect.poll(() => reader(log), SOON).toMatchObject(failure(1, /cannot get resource "pods\/log"/))
      await outputOf(reader('-n shop logs deployment/till'))
      const objects = await outputOf(reader('get all,configmaps -A -o yaml'))
      expect(objects).toContain('helm-install-till')
      for (const form of [LICENCE, btoa(`reject: ${LICENCE}`)]) expect(objects).not.toContain(form)
    })

    it('a failed Helm install Job is replaced with a new Job if Helm created no release revision', async () => {
      const job = () => kubectl('-n kube-system get job helm-install-till -o jsonpath={.metadata.uid}')
      const first = await job()
      await expect.poll(job, SOON).not.toBe(first)
    })

    it('an upgrade to a chart from an OCI registry keeps a PersistentVolumeClaim that the new chart version omits', async () => {
      const registry = `oci://${laptop.address}:5000/charts`
      await helm(`push ${TILL}-1.2.0.tgz ${registry} --plain-http`, laptop)
      const line = `apply ${registry}/till --plain-http ${values('image: {name: till, tag: 2}')}`
      expect(await app(line)).toMatchObject(failure(2, /no longer has PersistentVolumeClaim shop\/archive/))
      expect(await outputOf(app(`${line} --yes`))).toContain('till 1.2.0')
      await expectVersion('1.2.0')
      await kubectl('delete pvc archive')
    })

    it('a chart upgrade from a folder finishes even if a power cut interrupts the Helm job', async () => {
      writeChart(shared('till'), 'till', '1.3.0', TILL_FILES)
      const line = `apply ${TILL} --values ${lab.share('till/private.yaml', 'image: {name: till, tag: 2}\nmigration: busybox sleep 15')}`
      await app(`${line} --timeout 1s`)
      await expect
        .poll(() => kubectl('get secrets -l status=pending-upgrade -o name'), SOON)
        .toContain('till')
      await lab.powerOff(server)
      await lab.powerOn(server)
      await start('first.yaml')
      await expectVersion('1.3.0')
      expect(await helm('history till -n shop')).toMatch(/failed\s+till-1\.3\.0.*deployed\s+till-1\.3\.0/s)
      writeChart(shared('till'), 'till', '1.3.0', TILL_FILES)
      expect(await outputOf(app(line))).toContain('is unchanged')
      const archive = await kubectl('-n kube-system get helmchart till -o jsonpath={.spec.chartContent}')
      expect(gunzipSync(Buffer.from(archive, 'base64')).includes('private.yaml')).toBe(false)
    })

    it('`app apply --pull-in-cluster` installs a chart from a repository, and a second run recreates a deleted ConfigMap', async () => {
      const line = `app apply menu ${repository()} --version 1.0.0 --pull-in-cluster --name lunch -n shop ${values('dish: pie')} --yes`
      await outputOf(muster(line))
      await kubectl('delete configmap lunch')
      expect(await outputOf(muster('app list'))).toMatch(/lunch +incomplete/)
      await outputOf(muster(line))
      expect(await kubectl('get configmap lunch -o jsonpath={.data.dish}')).toBe('pie')
    })

    it('`app rollback` restores a release’s earlier Helm values, and applying an empty values file restores the chart’s defaults', async () => {
      writeChart(shared('dinner'), 'dinner', '1.0.0\nkubeVersion: ">=1.36.2-0"', {
        ...MENU,
        'values.yaml': 'dish: bread',
        'values.schema.json': '{"additionalProperties": false, "properties": {"dish": {}}}',
        'values-live.yaml': `dish: ${LICENCE}`,
        'templates/once.yaml':
          '{{ if .Release.IsInstall }}\napiVersion: v1\nkind: Secret\nmetadata: {name: once}\n{{ end }}',
      })
      const line = `apply ${SHARED_PATH}/dinner -n shop`
      const dishAfter = async (command: string): Promise<string> => {
        await outputOf(app(`${command} --yes`))
        return await kubectl('get configmap dinner -o jsonpath={.data.dish}')
      }
      expect(await dishAfter(line)).toBe('bread')
      const archive = await kubectl('-n kube-system get helmchart dinner -o jsonpath={.spec.chartContent}')
      expect(gunzipSync(Buffer.from(archive, 'base64')).includes(LICENCE)).toBe(false)
      expect(await outputOf(app(`${line} ${values('dish: fish')} --dry-run`))).toContain('Secret shop/once')
      expect(await dishAfter(`${line} ${values('dish: fish')}`)).toBe('fish')
      expect(await dishAfter('rollback dinner')).toBe('bread')
      expect(await dishAfter('rollback dinner --to 2')).toBe('fish')
      expect(await dishAfter(`${line} ${values('# dish: fish')}`)).toBe('bread')
      expect(await outputOf(app(line))).toContain('is unchanged')
      expect(await outputOf(muster('--cluster reader app history dinner', laptop))).toContain('5 (current)')
      expect(await muster('--cluster reader app show dinner', laptop)).toMatchObject(
        failure(1, /read-only key/),
      )
    })

    it('`snapshot recover` on a new machine brings back a Helm release, which can then be upgraded', async () => {
      await outputOf(muster('volume save shop/books'))
      await outputOf(muster('snapshot save last'))
      const input = await eventually('the backups are copied', async () => {
        const { volumes } = JSON.parse(await outputOf(server.muster(['volume', 'list', '--json'])))
        return volumes[0].offSite ? outputOf(server.exec(['sh', '-c', `tar -cz ${BACKUPS} | base64`])) : null
      })
      await lab.powerOff(server)
      rmSync(shared('till.tar'))
      server = lab.hosts[1] ?? expect.fail()
      await outputOf(server.exec(['sh', '-c', 'base64 -d | tar -xzC /'], { input }))
      await start('second.yaml')
      await outputOf(muster('snapshot recover --yes'))
      await expectVersion('1.3.0')
      await publish('till', '1.4.0', TILL_FILES)
      await outputOf(muster(`app apply ${TILL}-1.4.0.tgz --yes`))
      await expectVersion('1.4.0')
    })

    it('`app list` shows a chart as "refused" if its post-install hook failed, even after a Helm retry succeeds by skipping the hook', async () => {
      await publish('seed', '1.0.0', { 'templates/seed.yaml': hook('seed', 'post-install,pre-delete') })
      expect(
        (await muster(`app apply ${SHARED_PATH}/seed-1.0.0.tgz ${values('migration: exit 1')}`)).exitCode,
      ).toBe(1)
      await expect.poll(() => helm('status seed'), SOON).toContain('STATUS: deployed')
      expect(await outputOf(muster('app list'))).toMatch(/seed +refused.*does not repeat its hooks/)
    })

    it('`app remove` fails for as long as a chart’s pre-delete hook fails', async () => {
      for (let attempt = 0; attempt < 2; attempt++)
        expect(await muster('app remove seed --yes')).toMatchObject(failure(1, /could not uninstall/))
      await helm('uninstall seed --no-hooks')
      expect(await outputOf(muster('app remove seed --yes'))).toBe('seed is removed')
    })

    it('a chart is uninstalled only after a confirmation that names the PersistentVolumeClaim that will be deleted', async () => {
      expect(await muster('app remove till')).toMatchObject(
        failure(2, /PersistentVolumeClaim shop\/books, with the data/),
      )
      await outputOf(muster('app remove till --yes'))
      expect(await helm('list -n shop')).not.toContain('till')
      expect(await kubectl('get pvc,deployments -o name')).toBe('')
    })

    it('`app rollback` reinstalls a removed Helm release, with the data of its claim', async () => {
      const line = 'app rollback till --yes --wait'
      // muster needs Helm on the PATH to find the claims that the chart creates.
      expect(await muster(line)).toMatchObject(
        failure(1, /cannot\s+tell\s+whether\s+the\s+deleted.*shop\/books/s),
      )
      expect(await server.muster(line.split(' '), { env, timeoutMs: TIMEOUT_MS })).toMatchObject({
        exitCode: 0,
        stderr: expect.stringContaining('Restored shop/books'),
      })
      await expect.poll(page, SOON).toMatch(new RegExp(`^1.4.0 \\w+ ${data.split(' ')[1]}$`))
    })

    it('a hand-written HelmChart without a failure policy keeps its claim after a failed upgrade', async () => {
      await publish('plain', '1.0.0', {
        'templates/claim.yaml':
          'apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: plain}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi} } }\n',
        'templates/migrate.yaml': hook('plain', 'pre-upgrade'),
      })
      const apply = (migration: string) => {
        const spec = {
          targetNamespace: 'shop',
          createNamespace: true,
          chartContent: readFileSync(shared('plain-1.0.0.tgz'), 'base64'),
          valuesContent: `migration: ${migration}`,
        }
        const metadata = { name: 'plain', namespace: 'kube-system' }
        const chart = { apiVersion: 'helm.cattle.io/v1', kind: 'HelmChart', metadata, spec }
        return muster(`app apply ${lab.share('plain.json', JSON.stringify(chart))} --yes`)
      }
      const claimId = () => kubectl('get pvc plain -o jsonpath={.metadata.uid}{.metadata.deletionTimestamp}')

      await outputOf(apply('exit 0'))
      const id = await eventually('Helm has created the claim', claimId)
      await apply('exit 1')

      // Each restart of Helm's container finds a failed release, and applies the policy.
      const restarts = '-o jsonpath={.items[*].status.containerStatuses[0].restartCount}'
      await expect
        .poll(
          () => kubectl(`-n kube-system get pods -l job-name=helm-install-plain ${restarts}`).then(Number),
          SOON,
        )
        .toBeGreaterThanOrEqual(2)
      expect(await claimId()).toBe(id)
    })
  })
