/** `muster sites apply` on one server with the real k3s and Helm. Each test builds on those before it. */
import { cpSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { eventually, outputOf, TIMEOUT_MS } from '../../lab/recovery/site.ts'
import { S3_CREDENTIALS, S3_REGION } from '../../lab/s3/bucket.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'with the real k3s and Helm,'
const HELM = fileIn(process.env, 'HELM_BIN') ?? ''
const TOOLS = process.env.APP_TOOLS ?? ''
const AGE_KEY = `${DISK_PATH}/age.txt`
const APPLY = `sites apply ${SHARED_PATH} --yes --timeout 3m`
const env = {
  HOME: DISK_PATH,
  PATH: `${dirname(HELM)}:${TOOLS || '/bin'}:/usr/bin`,
  SOPS_AGE_KEY_FILE: AGE_KEY,
  KUBECONFIG: '/etc/rancher/k3s/k3s.yaml',
}
const RECEIVER = `require('node:http').createServer((request, response) => {
  require('node:fs').appendFileSync('${DISK_PATH}/events', request.url)
  response.end()
}).listen(8080)`

let lab: Lab
let server: LabHost

const kubectl = (line: string) =>
  outputOf(server.exec([testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]))

async function muster(line: string, code = 0): Promise<string> {
  const { exitCode, stdout, stderr } = await server.muster(line.split(' '), { env, timeoutMs: TIMEOUT_MS })
  process.stderr.write(`$ muster ${line}\n${stderr}\n${stdout}\n`)
  expect(exitCode).toBe(code)
  return `${stdout}\n${stderr}`
}

const podSpec = (script: string) => ({
  terminationGracePeriodSeconds: 1,
  containers: [
    {
      name: 'main',
      image: 'busybox:1.37.0',
      command: ['busybox', 'sh', '-c', script],
      resources: { requests: { cpu: 0.01 } },
    },
  ],
})

function deployment(name: string, script: string): string {
  const labels = { app: name }
  const spec = {
    selector: { matchLabels: labels },
    template: { metadata: { labels }, spec: podSpec(script) },
  }
  return lab.share(
    `${name}.yaml`,
    stringify({ apiVersion: 'apps/v1', kind: 'Deployment', metadata: { name }, spec }),
  )
}

function cronJob(script: string): string {
  const template = { spec: { ...podSpec(script), restartPolicy: 'Never' } }
  const spec = { schedule: '* * * * *', jobTemplate: { spec: { backoffLimit: 0, template } } }
  const metadata = { name: 'report' }
  return lab.share('report.yaml', stringify({ apiVersion: 'batch/v1', kind: 'CronJob', metadata, spec }))
}

function writeFolder(apps: object, more: object = {}): void {
  const sign = { source: 'sign', values: { greeting: 'Hello' } }
  const waves = [{ name: 'all', sites: 'shop' }]
  lab.share('fleet.yaml', stringify({ waves, soak: '5s', apps: { sign, ...apps }, ...more }))
}

async function setUp(): Promise<void> {
  const program = await cachedProgram()
  const args = [...WITH_ADD_ONS, '--disable=traefik,servicelb,local-storage']
  const config = configuration({
    token: await newToken(program, 1, 'shop'),
    distribution: 'k3s',
    settings: { bin: testedK3s.binary, args },
    more: { remote: {} },
  })
  lab = await createLab({
    name: 'fleet-pods',
    hosts: 1,
    program,
    config,
    ownDirectories: ['/etc', '/var/lib', '/var/log'],
  })
  await supplyAddOns(lab, testedK3s.images ?? '')
  const chart = join(import.meta.dirname, '../../config/examples/fleet/charts/sign')
  cpSync(chart, join(lab.directory, 'shared/sign'), { recursive: true })
  server = lab.hosts[0] ?? expect.fail()
  await server.startDaemon()
  await eventually('the server is ready', async () => (await server.status())?.self.stage === 'ready')
  const key = await outputOf(server.muster(['operator', 'new', `${DISK_PATH}/shop.pem`]))
  await muster(`operator add ${key} --yes`)
  await muster(`context add shop ${server.address} --key ${DISK_PATH}/shop.pem --yes`)
}

if (HELM === '') leaveOut(NAME, 'HELM_BIN')
else
  describeNeeds(['containerd', 'images'], NAME, () => {
    beforeAll(setUp)
    afterAll(() => lab?.destroy())

    it('a dry run shows the values that adopting a Helm release discards, and a crashing app outside the folder does not fail the run', async () => {
      await muster(`app apply ${deployment('kiosk', 'exit 1')} --yes`)
      const values = '--set=greeting=Hi,logo=red'
      await outputOf(server.exec([HELM, 'install', 'sign', `${SHARED_PATH}/sign`, values], { env }))
      writeFolder({ till: { source: deployment('till', 'busybox sleep 86400') } })
      await eventually('the kiosk keeps crashing', async () => /BackOff/.test(await kubectl('get events')))
      const preview = await muster(`${APPLY} --dry-run --diff`, 4)
      expect(preview).toMatch(
        /values for greeting, logo would be discarded.*GREETING.value: Hi.*GREETING.value: Hello/s,
      )
      expect(await muster(APPLY)).toContain('older than the release: the app kiosk')
    })

    it('a dry run reports a variable that kubectl has changed, and nothing else', async () => {
      await muster(`${APPLY} --dry-run`)
      await kubectl('set env deploy/sign GREETING=hotfix')
      const drift = (await muster(`${APPLY} --dry-run`, 4)).match(/.*with kubectl.*/g)
      expect(drift).toEqual([expect.stringMatching(/Deployment default\/sign .*: spec\S*GREETING.value$/)])
    })

    it('a renamed app keeps its objects', async () => {
      const uid = () => kubectl('get deploy/till -o jsonpath={.metadata.uid}')
      const before = await uid()
      const pos = { source: deployment('till', 'busybox sleep 86401') }
      writeFolder({ pos })
      expect(await muster(APPLY, 1)).toContain('add `retire: [OLD-NAME]`')
      writeFolder({ pos }, { retire: ['till'] })
      await muster(APPLY)
      expect(await uid()).toBe(before)
      expect(await muster('app list')).not.toMatch(/^till /m)
    })

    it('the folder sets the bucket under the site’s own prefix, and the webhook, once', async () => {
      server.spawn([process.execPath, join(import.meta.dirname, '../../lab/s3/main.ts'), 'backups', '9000'])
      server.spawn([process.execPath, '-e', RECEIVER])
      const listening = () => outputOf(server.exec(['ss', '-Hltn', 'sport = 9000 or sport = 8080']))
      await eventually('both servers listen', async () => (await listening()).includes('\n'))
      const url = `http://${server.address}:9000/backups`
      const bucket = { url, region: S3_REGION, credentials: lab.share('s3-keys', S3_CREDENTIALS) }
      const webhook = {
        url_file: lab.share('webhook-url', `http://${server.address}:8080/private-topic\n`),
        key_file: lab.share('webhook-key', 'signing-Key-4hJ8sWp6dF\n'),
      }
      writeFolder({}, { bucket, webhook })
      expect(await muster(APPLY)).not.toMatch(/private-topic|signing-Key|secret\+key/)
      expect(await muster('snapshot bucket show')).toContain(`${url}/shop`)
      expect(await outputOf(server.exec(['cat', `${DISK_PATH}/events`]))).toContain('/private-topic')
      expect(await muster(APPLY)).toContain('nothing to change')
    })

    if (TOOLS === '') leaveOut('an encrypted Secret', 'APP_TOOLS')
    else
      it('an encrypted Secret reaches Kubernetes as plain text, and the live password stays while the key is missing', async () => {
        const run = (line: string) => outputOf(server.exec(line.split(' '), { env }))
        const password = async () => atob(await kubectl('get secret/db -o jsonpath={.data.password}'))
        await kubectl('create secret generic db --from-literal=password=by-hand')
        await run(`${TOOLS}/age-keygen -o ${AGE_KEY}.away`)
        const recipient = await run(`${TOOLS}/age-keygen -y ${AGE_KEY}.away`)
        const secret = {
          apiVersion: 'v1',
          kind: 'Secret',
          metadata: { name: 'db' },
          stringData: { password: 'from-git' },
        }
        const plain = lab.share('plain.yaml', stringify(secret))
        const encrypted = await run(
          `${TOOLS}/sops --encrypt --age=${recipient} --encrypted-regex=^stringData$ ${plain}`,
        )
        writeFolder({ db: { source: lab.share('db.yaml', encrypted) } })
        expect(await muster(APPLY, 2)).toContain('db.yaml')
        expect(await password()).toBe('by-hand')
        await run(`mv ${AGE_KEY}.away ${AGE_KEY}`)
        expect(await muster(`${APPLY} --diff`)).not.toContain('from-git')
        expect(await password()).toBe('from-git')
      })

    it('a CronJob that fails during the soak fails every run, until the folder repairs it', async () => {
      writeFolder({ report: { source: cronJob('exit 1') } }, { soak: '2m' })
      expect(await muster(APPLY, 1)).toContain('the CronJob default/report of the app report fails')
      expect(await muster(APPLY, 1)).toContain('revert the folder')
      writeFolder({ report: { source: cronJob('exit 0') } })
      await muster(APPLY)
    })
  })
