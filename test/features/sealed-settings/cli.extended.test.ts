/** Runs the commands for the bucket and the webhook against the real routes, a fake S3 server and a real receiver. */
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { S3_CREDENTIALS, S3_REGION } from '../../../lab/s3/bucket.ts'
import { LEVEL } from '../../../src/core/base/levels.ts'
import { isRefusal } from '../../../src/core/plan/changes/refusal.ts'
import { changeSealedSetting } from '../../../src/core/plan/changes/sealed-settings.ts'
import { yes } from '../../../src/core/plan/commands.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { ClusterWebhook } from '../../../src/features/alerts/cluster-webhook.ts'
import { alertsFeature } from '../../../src/features/alerts/feature.ts'
import { ClusterBucket } from '../../../src/features/backups/cluster-bucket.ts'
import { keysOf } from '../../../src/features/backups/s3-target.ts'
import { remindOnRevoke } from '../../../src/features/sealed-settings/revocation.ts'
import { serveSetting } from '../../../src/features/sealed-settings/serve.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import type { FeatureContext } from '../../../src/host/daemon/feature.ts'
import type { PeerCallHandler } from '../../../src/host/net/rpc/call.ts'
import { findHandler } from '../../../src/host/net/rpc/server.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CliRunOptions, run } from '../../cli/run.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { bucketAt } from '../backups/served-bucket.ts'

const lab = useDaemon()
const muster = (line: string, options?: CliRunOptions) =>
  run([...line.split(' '), '--socket', lab().socket], options)

async function newMachine(name: string, role: 'server' | 'agent') {
  const stateDirectory = testDirectory()
  const store = await openStateStore(stateDirectory, STATE_FORMAT)
  const identity = await loadOrCreateIdentity(store)
  await store.close()
  const member = { id: identity.id, name, role, alive: true, sealKey: identity.sealKey.publicKey }
  return { member, stateDirectory, crypto: createCrypto(identity), calls: [] as PeerCallHandler[] }
}

/** Starts a server and an agent that share one plan. The CLI talks to the server. */
async function startCluster(own: { s3?: object; isDrill?: boolean } = {}) {
  const { daemon } = lab()
  const machines = [await newMachine('rack-1', 'server'), await newMachine('rack-2', 'agent')] as const
  const members = machines.map(({ member }) => member)
  const secrets = [{ node: machines[0].member.id, sealed: new Uint8Array() }]
  let plan = { members, secrets, departed: [] } as unknown as Plan
  const contextOf = ({ member, stateDirectory, crypto }: (typeof machines)[number]) =>
    ({
      self: member.id,
      crypto,
      clock: SYSTEM_CLOCK,
      config: { stateDirectory, events: null, backups: { s3: null, isDrill: false, ...own } },
      origin: { caFile: null, env: {} },
      driver: { plan: () => plan, history: () => [], targetsOf: ({ node }: { node: string }) => [node] },
      members: () => members,
      status: () => daemon.current,
      log: () => undefined,
      async ask(id: string, { about }: { about: string }, asked: object, signal: AbortSignal) {
        const calls = machines.find((each) => each.member.id === id)?.calls ?? []
        const { handler, request } = findHandler(calls, { about, ...asked })
        return await handler.run(request as never, signal, member.id)
      },
    }) as unknown as FeatureContext
  const startOn = (machine: (typeof machines)[number]) => {
    const context = contextOf(machine)
    const [bucket, webhook] = [new ClusterBucket(context), new ClusterWebhook(context)]
    const alerts = alertsFeature(context, webhook, { isQuiet: () => true })
    const served = serveSetting(context, bucket)
    machine.calls = [...served.peerCalls, ...(alerts.peerCalls ?? [])]
    onTestFinished(async () => void (await alerts.stop?.()))
    return { context, bucket, webhook, routes: [...served.routes, ...(alerts.routes ?? [])] }
  }
  const server = startOn(machines[0])
  const { self, cluster } = daemon.current
  daemon.current = { ...daemon.current, cluster: { ...cluster, level: LEVEL, leader: self.id } }
  daemon.featureRoutes = () => server.routes
  daemon.onOrder = () => {
    const { command } = daemon.orders.at(-1) ?? expect.fail()
    const changes = command.verb === 'sealed-setting' ? changeSealedSetting(plan, command) : {}
    plan = { ...plan, ...(isRefusal(changes) ? expect.fail(changes.refused) : changes) }
  }
  await lab().start()
  return { server, startAgent: () => startOn(machines[1]), members }
}

async function s3() {
  const { bucket, port, keys } = await bucketAt()
  const url = `http://127.0.0.1:${port}/backups/shop-12`
  const set = (at = url, more = `--credentials ${keys} --region ${S3_REGION}`, options?: CliRunOptions) =>
    muster(`snapshot bucket set ${at} ${more} --yes`, options)
  return { bucket, url, keys, set }
}

describe('`muster snapshot bucket`', () => {
  it('writes, reads and deletes a test object, and then gives the credentials only to servers', async () => {
    const { server, startAgent } = await startCluster()
    const { bucket, url, set } = await s3()
    expect(await set()).toMatchObject({ code: 0 })
    const probe = bucket.requests.filter((each) => each.includes('/muster-probe-'))
    expect(probe.map((each) => each.split(' ')[0])).toEqual(['PUT', 'GET', 'DELETE'])
    expect(bucket.objects.size).toBe(0)
    expect(keysOf(server.bucket.target() ?? expect.fail())).toMatchObject({ secret: 'lab/secret+key' })
    expect(startAgent().bucket.target()).toBeNull()
    const shown = await muster('snapshot bucket show --json')
    const value = { url, region: S3_REGION }
    expect(JSON.parse(shown.stdout)).toEqual({
      cluster: value,
      machines: [{ name: 'rack-1', source: 'cluster', value }],
    })
    expect(JSON.stringify(lab().daemon.orders)).not.toMatch(/lab-key|lab\/secret/)
    expect((await set(`${url}/`)).stdout).toContain('already has this bucket')
    expect(lab().daemon.orders).toHaveLength(1)
  })

  it('names a wrong key, region, bucket or URL, and keeps the previous setting', async () => {
    const { server } = await startCluster()
    const { url, keys, set } = await s3()
    await set()
    const before = server.bucket.target()
    const withKeys = (id: string, secret: string) =>
      set(url, `--region ${S3_REGION}`, { env: { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret } })
    const cases = [
      [await withKeys('other-key', 'lab/secret+key'), 1, 'aws_access_key_id'],
      [await withKeys('lab-key', 'mistyped'), 1, 'aws_secret_access_key'],
      [await withKeys('lab-key', 'with a space'), 1, 'keys secret is empty, or has a space'],
      [await withKeys('lab-key', ''), 2, 'AWS_SECRET_ACCESS_KEY is not set'],
      [await set(url, `--credentials ${keys}`), 1, '--region'],
      [await set(url.replace('backups', 'bakups')), 1, 'create the bucket bakups'],
      [await set('s3://backups/shop-12'), 2, 'is not the URL of a bucket'],
      [await set(url, '--credentials lab/secret+key'), 2, 'cannot read the file'],
    ] as const
    for (const [result, code, text] of cases) {
      expect([result.code, result.stderr.replace(/\s+/g, ' ')]).toEqual([code, expect.stringContaining(text)])
      expect(result.stderr).not.toContain('lab/secret+key')
    }
    expect(server.bucket.target()).toBe(before)
  })

  it('says where the older backups remain when the bucket is changed or removed', async () => {
    const { server } = await startCluster()
    const { url, set } = await s3()
    await set()
    const changed = await set(`${url}-new`, `--credentials - --region ${S3_REGION}`, {
      stdin: S3_CREDENTIALS,
    })
    expect(changed.stdout).toContain(`The older backups remain in ${url},`)
    expect((await muster('snapshot bucket remove --yes')).stdout).toContain(`remain in ${url}-new,`)
    expect(server.bucket.target()).toBeNull()
    expect((await muster('snapshot bucket remove --yes')).stdout).toContain('the cluster has no bucket')
  })

  it('warns that a machine’s own bucket takes precedence, and shows that bucket', async () => {
    const own = {
      address: 'https://s3.example.org/own',
      region: 'eu-1',
      credentialsFile: '/etc/muster/s3-keys',
    }
    const { server } = await startCluster({ s3: own })
    expect((await (await s3()).set()).stdout).toContain('no effect on rack-1, where `backups.s3`')
    expect(server.bucket.target()).toBe(own)
    expect((await muster('snapshot bucket show')).stdout).toMatch(
      /rack-1 .*example\.org\/own .*its own configuration/,
    )
  })

  it('writes nothing to the bucket during a drill', async () => {
    await startCluster({ isDrill: true })
    const { bucket, set } = await s3()
    expect(await set()).toMatchObject({ code: 0 })
    expect(bucket.requests.filter((each) => !each.startsWith('GET'))).toEqual([])
  })

  it('makes the revocation of a server, but not of an agent, remind the operator of the key', async () => {
    const { server, members } = await startCluster()
    await (await s3()).set()
    const revoke = remindOnRevoke(server.context, server.bucket.revocationReminder)
    const answers = members.map(({ id }) => revoke({ verb: 'revoke', node: id }, async () => yes('revoked')))
    expect((await Promise.all(answers)).map(({ message }) => message)).toEqual([
      expect.stringContaining('`muster snapshot bucket set`'),
      'revoked',
    ])
  })
})

describe('`muster events webhook`', () => {
  const TOPIC = 'shop-12-k7Qw9x'

  /** Starts a receiver that quotes the path of a request that it refuses. */
  async function receiver() {
    const received: string[] = []
    const server = createServer(({ url = '' }, response) => {
      if (url === `/${TOPIC}`) received.push(url)
      else response.statusCode = 404
      response.end(`no route ${url}`)
    })
    const host = `127.0.0.1:${await listenOnLoopback(server)}`
    onTestFinished(() => void server.close())
    const set = (path: string, more = '--format slack') =>
      muster(`events webhook set ${more} --yes`, { env: { MUSTER_WEBHOOK_URL: `http://${host}/${path}` } })
    return { received, host, set }
  }

  it('sends a test event, keeps the previous webhook if that fails, and never prints the URL', async () => {
    const { server } = await startCluster()
    const { received, host, set } = await receiver()
    const results = [await set(TOPIC), await set(`${TOPIC}-typo`), await muster('events webhook show')]
    expect(results.map(({ code }) => code)).toEqual([0, 1, 0])
    expect(results[1]?.stderr).toContain('404')
    expect(results[2]?.stdout).toContain(`${host} (format slack)`)
    expect(JSON.stringify([results, lab().daemon.orders])).not.toContain(TOPIC)
    expect([received.length, server.webhook.current()?.url.reveal()]).toEqual([1, `http://${host}/${TOPIC}`])
    await muster('events webhook remove --yes')
    expect(server.webhook.current()).toBeNull()
  })

  it('needs a signing key for the format json, and reads the URL and the key from files', async () => {
    const { server } = await startCluster()
    const { host, set } = await receiver()
    expect(await set(TOPIC, '--format json')).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('needs a key'),
    })
    const urlFile = putFile(
      join(lab().directory, 'url'),
      `# alerts\r\nWEBHOOK_URL="http://${host}/${TOPIC}"\r\n`,
    )
    const keyFile = putFile(join(lab().directory, 'key'), 'a key of sixteen characters\n')
    expect(await set('ignored', `--url-file ${urlFile} --key-file ${keyFile}`)).toMatchObject({ code: 0 })
    expect(server.webhook.current()?.key?.reveal()).toBe('a key of sixteen characters')
  })

  it('refuses the URL as an argument, without repeating it', async () => {
    const { code, stderr } = await muster(`events webhook set http://127.0.0.1:1/${TOPIC}`)
    expect([code, stderr]).toEqual([2, expect.stringContaining('--url-file')])
    expect(stderr).not.toContain(TOPIC)
  })

  it('gives an agent an encrypted copy, which it can use after a restart without asking a server', async () => {
    const { startAgent } = await startCluster()
    const { set } = await receiver()
    await set(TOPIC)
    const { webhook, context } = startAgent()
    await expect.poll(() => webhook.current()?.url.reveal()).toContain(TOPIC)
    expect(readFileSync(join(context.config.stateDirectory, 'webhook.json'), 'utf8')).not.toContain(TOPIC)
    expect(startAgent().webhook.current()?.url.reveal()).toContain(TOPIC)
  })
})
