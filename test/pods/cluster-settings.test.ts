/**
 * Sets the bucket and the webhook from another computer, and follows them through a replaced server and a disaster. It
 * needs SeaweedFS, and runs on the fake k3s too, because the test writes the volume's file itself. The tests build on
 * each other.
 */
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { ExecOptions, LabHost } from '../../lab/machines/host.ts'
import { STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { encodingsOfText } from '../../src/host/observe/journal/known-secrets.ts'
import { type Cluster, cachedProgram, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf, settings } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { localClaim } from '../k3s/objects.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { SOON, succeeds } from '../k3s/volume-checks.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'the cluster-wide bucket and webhook:'
const WEED = fileIn(process.env, 'WEED_BIN')
const PATH = localVolume('till', '', 'default').spec.local.path
const FIRST_KEY = { AWS_ACCESS_KEY_ID: 'FIRSTKEYOFTHESHOP', AWS_SECRET_ACCESS_KEY: 'first-Secret-8vQ2xLm4' }
const SECOND_KEY = {
  AWS_ACCESS_KEY_ID: 'SECONDKEYOFTHESHOP',
  AWS_SECRET_ACCESS_KEY: 'second-Secret-5nR7cTz1',
}
const TOPIC = 'topic-k7Qw9xB3nV'
const SIGNING_KEY = 'signing-Key-4hJ8sWp6dF'
const SECRETS = [...Object.values(FIRST_KEY), ...Object.values(SECOND_KEY), TOPIC, SIGNING_KEY].flatMap(
  encodingsOfText,
)
/** Accepts only requests to the topic, and writes one event per line. */
const RECEIVER = `require('node:http').createServer(async (request, response) => {
  const body = Buffer.concat(await request.toArray())
  if (request.url === '/${TOPIC}') require('node:fs').appendFileSync('${DISK_PATH}/events', body + '\\n')
  else response.statusCode = 404
  response.end()
}).listen(8070)`

if (WEED === null) leaveOut(NAME, 'WEED_BIN')
else
  describeNeeds(['node'], NAME, () => {
    let cluster: Cluster
    /** The operator's computer, which also runs the S3 server and the webhook's receiver. */
    let laptop: LabHost
    let machines: readonly LabHost[]
    let servers: readonly LabHost[]
    let agent: LabHost
    let bucket: string
    let operators: string[]

    const sh = (host: LabHost, script: string) => succeeds(host.exec(['sh', '-ec', script]))
    const tryMuster = (line: string, { env, input }: ExecOptions = {}) =>
      laptop.muster(line.split(' '), {
        env: { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml`, ...env },
        timeoutMs: TIMEOUT_MS,
        ...(input !== undefined && { input }),
      })
    const muster = (line: string, options?: ExecOptions) => succeeds(tryMuster(line, options))
    const json = async (line: string) => JSON.parse(await muster(`${line} --json`))
    const weed = async (line: string) => {
      const at = [`-master=${laptop.address}:9333`, `-filer=${laptop.address}:8888`]
      return (await laptop.exec([WEED, 'shell', ...at], { input: `${line}\n` })).stdout
    }
    const addKey = (user: string, key: typeof FIRST_KEY) =>
      weed(
        `s3.configure -user=${user} -access_key=${key.AWS_ACCESS_KEY_ID} -secret_key=${key.AWS_SECRET_ACCESS_KEY} -actions=Read,Write,List -apply`,
      )
    const events = async (): Promise<{ event: string; machine: { name: string } }[]> =>
      (await sh(laptop, `cat ${DISK_PATH}/events`)).split('\n').map((line) => JSON.parse(line))
    const sources = async (command: string): Promise<string[]> =>
      (await json(`${command} show`)).machines.map(({ source }: { source: string }) => source)
    const till = async (context: string) => (await json(`--cluster ${context} volume list`)).volumes[0]
    const addContext = (name: string, hosts: readonly LabHost[], key = 'me') =>
      muster(
        `context add ${name} ${hosts.map(({ address }) => address).join(' ')} --key ${DISK_PATH}/${key}.pem --yes`,
      )

    /** Installs muster on the machines. Nothing runs muster on them afterwards. */
    async function install(name: string, hosts: readonly LabHost[], token: string): Promise<void> {
      const more = { settle: '2s', remote: {}, operators }
      const file = cluster.lab.share(
        `${name}.yaml`,
        configuration({ token, distribution: 'k3s', settings: settings(), more }),
      )
      await Promise.all(
        hosts.map((host) => host.startDaemon({ upArguments: ['--config', file, '--state', STATE_PATH] })),
      )
      machines = hosts
      servers = (await serversOf(cluster, hosts)).map(({ host }) => host)
      agent = hosts.find((host) => !servers.includes(host)) ?? expect.fail('one machine is an agent')
      await addContext(name, servers)
    }

    async function expectNoSecretInReadOnlyReplies(): Promise<void> {
      const commands = [
        ...['status', 'history', 'events --all', 'operator list', 'volume list'].map(
          (each) => `${each} --json`,
        ),
        ...['snapshot bucket show', 'events webhook show', 'config print'],
        ...machines.map(({ name }) => `logs ${name}`),
      ]
      const replies: string[] = []
      for (const command of commands) replies.push(await muster(`--cluster viewer ${command}`))
      await muster(`--cluster viewer support ${DISK_PATH}/support.tar.gz`)
      replies.push(await sh(laptop, `tar -xzOf ${DISK_PATH}/support.tar.gz; rm ${DISK_PATH}/support.tar.gz`))
      expect(replies.at(-1)).toContain('bucket-set')
      expect(SECRETS.filter((secret) => replies.some((reply) => reply.includes(secret)))).toEqual([])
    }

    beforeAll(async () => {
      cluster = await createK3sCluster({ name: 'cluster-settings', hosts: 5, expect: 4 })
      laptop = cluster.host(5)
      bucket = `http://${laptop.address}:8333/backups/shop-12`
      const flags = `-dir=${DISK_PATH} -ip=${laptop.address} -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=64`
      laptop.spawn(['sh', '-c', `exec ${WEED} server -s3 ${flags} >${DISK_PATH}/weed.log 2>&1`])
      laptop.spawn([process.execPath, '-e', RECEIVER])
      operators = [
        await muster(`operator new ${DISK_PATH}/me.pem`),
        `reader:${await muster(`operator new ${DISK_PATH}/viewer.pem`)}`,
      ]
      await install('shop', cluster.lab.hosts.slice(0, 4), cluster.token)
      await addContext('viewer', machines, 'viewer')
      const createBucket = () => weed('s3.bucket.create -name backups\ns3.bucket.list')
      await vi.waitFor(async () => expect(await createBucket()).toMatch(/backups\s+size/), SOON)
      await addKey('first', FIRST_KEY)
    }, 2 * TIMEOUT_MS)
    afterAll(() => cluster?.lab.destroy())

    it('one remote command sets each, after a test that refuses a wrong key or URL', async () => {
      const setBucket = `--cluster shop snapshot bucket set ${bucket} --yes`
      expect(
        await tryMuster(setBucket, { env: { ...FIRST_KEY, AWS_SECRET_ACCESS_KEY: 'mistyped' } }),
      ).toMatchObject({
        exitCode: 1,
        stderr: expect.stringContaining('aws_secret_access_key'),
      })
      await muster(setBucket, { env: FIRST_KEY })
      const setWebhook = (topic: string) =>
        tryMuster('--cluster shop events webhook set --url-file - --yes', {
          env: { MUSTER_WEBHOOK_KEY: SIGNING_KEY },
          input: `http://${laptop.address}:8070/${topic}\n`,
        })
      await succeeds(setWebhook(TOPIC))
      expect(await setWebhook('mistyped')).toMatchObject({
        exitCode: 1,
        stderr: expect.stringContaining('404'),
      })
      expect(await events()).toMatchObject([{ event: 'test' }])
      await expect
        .poll(() => sources('--cluster shop snapshot bucket'), SOON)
        .toEqual(Array(3).fill('cluster'))
      await expect
        .poll(() => sources('--cluster shop events webhook'), SOON)
        .toEqual(Array(4).fill('cluster'))
      await muster(`--cluster shop operator add ${operators[0]} --why laptop --yes`)
    })

    it('a volume reaches the bucket, and neither the agent’s disk nor a read-only key reveals a secret', async () => {
      const [server = expect.fail()] = servers
      await sh(agent, `mkdir -p ${PATH}; echo monday > ${PATH}/books`)
      await callApi(server, 'POST', '/api/v1/namespaces/default/persistentvolumeclaims', {
        body: localClaim('till'),
      })
      await callApi(server, 'POST', '/api/v1/persistentvolumes', {
        body: localVolume('till', agent.name, 'default'),
      })
      await expect.poll(() => till('shop'), SOON).toMatchObject({ offSite: { place: bucket } })
      const search = ['grep', '-rlF', '-D', 'skip', '-f', '-', DISK_PATH, '/etc', '/var/lib', '/var/log']
      const found = await agent.exec(search, {
        input: [...SECRETS, 'monday'].join('\n'),
        timeoutMs: TIMEOUT_MS,
      })
      // The volume's file shows that the search works. Some system files contain that word too.
      expect(found.stdout).toContain(`${PATH}/books`)
      expect((await agent.exec(search, { input: SECRETS.join('\n'), timeoutMs: TIMEOUT_MS })).stdout).toBe('')
      await expectNoSecretInReadOnlyReplies()
    })

    it('the agent that replaces a revoked server gets the credentials by itself', async () => {
      const { cluster: state, nodes } = await statusOf(agent)
      const leader = nodes.find(({ id }) => id === state.leader)?.name
      const stolen = servers.find(({ name }) => name !== leader) ?? expect.fail()
      await cluster.lab.powerOff(stolen)
      machines = machines.filter((host) => host !== stolen)
      await addContext('promoted', [agent])
      expect(await muster(`--cluster promoted node revoke ${stolen.name} --yes`)).toMatch(
        /key\s+of\s+the\s+backup\s+bucket/,
      )
      await expect.poll(async () => (await serversOf(cluster, machines)).length, SOON).toBe(3)
      // The context still lists its only address as that of an agent.
      await addContext('promoted', [agent])
      const { backup } = await json('--cluster promoted snapshot save after-theft')
      expect(backup).toMatchObject({
        node: agent.name,
        places: expect.arrayContaining([expect.objectContaining({ name: bucket })]),
      })
    })

    it('backups continue with a new key after the old one is deleted', async () => {
      await addKey('second', SECOND_KEY)
      const input = Object.entries(SECOND_KEY)
        .map(([name, value]) => `${name}=${value}\n`)
        .join('')
      await muster(`--cluster promoted snapshot bucket set ${bucket} --credentials - --yes`, { input })
      await weed('s3.configure -user=first -delete -apply')
      const withOldKey = () =>
        tryMuster(`--cluster promoted snapshot bucket set ${bucket} --yes`, { env: FIRST_KEY })
      expect(await withOldKey()).toMatchObject({
        exitCode: 1,
        stderr: expect.stringContaining('aws_access_key_id'),
      })
      await sh(agent, `echo friday > ${PATH}/books`)
      await muster('--cluster promoted volume save till')
      await muster('--cluster promoted snapshot save last')
      await expectNoSecretInReadOnlyReplies()
    })

    it('after the loss of all machines, a recovery needs only the bucket’s credentials and the token', async () => {
      await Promise.all(machines.map((host) => cluster.lab.powerOff(host)))
      const replacements = [await cluster.lab.addHost(), await cluster.lab.addHost()]
      await install('new', replacements, await newToken(await cachedProgram(), 2))
      expect(
        await muster(`--cluster new snapshot bucket set ${bucket} --yes`, { env: SECOND_KEY }),
      ).toContain('muster --cluster new snapshot recover')
      const token = cluster.lab.share('lost-token', cluster.token)
      await muster(`--cluster new snapshot recover --token-file ${token} --yes`)
      const { machine } = await till('new')
      const holder =
        machines.find(({ name }) => name === machine) ?? expect.fail(`${machine} is not a new machine`)
      expect(await sh(holder, `cat ${PATH}/books`)).toBe('friday')
      expect((await json('--cluster new operator list')).labels).toEqual([
        { key: operators[0], label: 'laptop' },
      ])
    })

    it('the recovered cluster’s next backup reaches the bucket, and its agent reports the loss of the server', async () => {
      const { id } = (await statusOf(agent)).cluster
      await expect
        .poll(async () => (await json('--cluster new snapshot list')).backups, SOON)
        .toContainEqual(
          expect.objectContaining({
            cluster: id,
            name: expect.stringMatching(/^after-restore-/),
            places: expect.arrayContaining([expect.objectContaining({ name: bucket })]),
          }),
        )
      await muster('--cluster new volume save till')
      expect((await till('new')).places).toContain(bucket)
      await Promise.all(servers.map((host) => cluster.lab.powerOff(host)))
      await expect.poll(events, SOON).toContainEqual(
        expect.objectContaining({
          event: 'quorum.lost',
          machine: expect.objectContaining({ name: agent.name }),
        }),
      )
    })
  })
