/** Runs the commands for the sealed settings against the real routes, a fake S3 server and a real receiver. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { S3_CREDENTIALS, S3_REGION } from '../../../lab/s3/bucket.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { loadS3Keys } from '../../../src/features/backups/s3-target.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CliRunOptions, run } from '../../cli/run.ts'
import { putFile } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { bucketAt } from '../backups/served-bucket.ts'
import { sealedCluster, startReceiver } from './sealed-cluster.ts'

const lab = useDaemon()
const muster = (line: string, options?: CliRunOptions) =>
  run([...line.split(' '), '--socket', lab().socket], options)

/** The CLI talks to the cluster's server. */
async function startCluster(own: Parameters<typeof sealedCluster>[1] = {}) {
  const { daemon } = lab()
  const { self, cluster } = daemon.current
  daemon.current = { ...daemon.current, cluster: { ...cluster, level: MAX_FORMAT_LEVEL, leader: self.id } }
  const statusReads = { count: 0 }
  const started = await sealedCluster(() => {
    statusReads.count += 1
    return daemon.current
  }, own)
  daemon.featureRoutes = () => started.server.routes
  daemon.onOrder = () => started.apply(daemon.orders.at(-1)?.command ?? expect.fail())
  await lab().start()
  return { ...started, statusReads }
}

const textOf = ({ stdout, stderr }: { stdout: string; stderr: string }): string =>
  `${stdout} ${stderr}`.replace(/\s+/g, ' ')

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
    expect(loadS3Keys(server.bucket.target() ?? expect.fail())).toMatchObject({ secret: 'lab/secret+key' })
    expect(startAgent().bucket.target()).toBeNull()
    const shown = await muster('snapshot bucket show --json')
    const value = { url, region: S3_REGION, key: '…-key' }
    expect(JSON.parse(shown.stdout)).toEqual({
      cluster: value,
      machines: [{ name: 'rack-1', source: 'cluster', value }],
    })
    expect(JSON.stringify(lab().daemon.orders)).not.toMatch(/lab-key|lab\/secret/)
    expect((await set(`${url}/`)).stdout).toContain('already has this bucket')
    expect(lab().daemon.orders).toHaveLength(1)
  })

  it('neither tests nor changes a bucket without a terminal or --yes', async () => {
    await startCluster()
    const { bucket, url, keys } = await s3()
    const result = await muster(`snapshot bucket set ${url} --credentials ${keys} --region ${S3_REGION}`)
    expect(result).toMatchObject({ code: 2, stderr: expect.stringContaining('--yes') })
    expect([bucket.requests, lab().daemon.orders]).toEqual([[], []])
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
      credentialsFile: join(lab().directory, 'missing'),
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

  it('uses the profile that AWS_PROFILE names, and says which key it has sent', async () => {
    await startCluster()
    const { url, set } = await s3()
    const stdin = `[default]\naws_access_key_id = admin\naws_secret_access_key = x\n[backup]\n${S3_CREDENTIALS.replace('[default]', '')}`
    const result = await set(url, `--credentials - --region ${S3_REGION}`, {
      stdin,
      env: { AWS_PROFILE: 'backup' },
    })
    expect(textOf(result)).toContain('the key …-key comes from the profile backup of the standard input')
    expect((await muster('snapshot bucket show')).stdout).toContain('key …-key')
  })

  it('warns about temporary credentials, and needs a flag only if they replace permanent ones', async () => {
    await startCluster()
    const { url, set } = await s3()
    const setTemporary = (token: string, flag = '') =>
      set(url, `--credentials - --region ${S3_REGION}${flag}`, {
        stdin: `${S3_CREDENTIALS}\naws_session_token = ${token}`,
      })
    await set()
    expect(await setTemporary('one')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('--allow-temporary-credentials'),
    })
    expect(await setTemporary('one', ' --allow-temporary-credentials')).toMatchObject({ code: 0 })
    expect(await setTemporary('two')).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('are temporary'),
    })
  })

  it('names retention rules if the test object cannot be deleted', async () => {
    await startCluster()
    const { bucket, set } = await s3()
    bucket.forbidsDeletion = true
    expect(textOf(await set())).toMatch(/cannot delete a test object.*retention rule.*Cloudflare R2/)
  })

  it('names the fix for https:// on a plain-HTTP port, and for the URL of a web console', async () => {
    await startCluster()
    const { url, set } = await s3()
    expect(textOf(await set(url.replace('http:', 'https:')))).toContain('must begin with http://')
    const { host } = await startReceiver(() => [
      200,
      '<!doctype html><html><head><meta charset="utf-8"></head></html>',
    ])
    expect(textOf(await set(`http://${host}/browser/backups`))).toContain('not the web console')
  })
})

describe('`muster events heartbeat`', () => {
  const set = (url: string) => muster('events heartbeat set --yes', { env: { MUSTER_HEARTBEAT_URL: url } })

  it('makes the leader ping the URL, but not a server without a leader', async () => {
    const { statusReads } = await startCluster()
    const { host, requests } = await startReceiver()
    const results = [
      await set(`http://${host}/api/push/k7Qw9x?status=up`),
      await muster('events heartbeat show'),
    ]
    expect(results.map(textOf).join()).toMatch(/answers with 200: OK.*heartbeat: 127.0.0.1/)
    expect(JSON.stringify([results, lab().daemon.orders])).not.toContain('k7Qw9x')
    await eventually(() => expect(requests[2]).toBe('GET /api/push/k7Qw9x?status=up'))

    const { daemon } = lab()
    daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, leader: null } }
    const pingsAfterTwoPasses = async (): Promise<number> => {
      const { count } = statusReads
      await eventually(() => expect(statusReads.count).toBeGreaterThan(count + 1))
      return requests.length
    }
    expect(await pingsAfterTwoPasses()).toBe(await pingsAfterTwoPasses())
  })

  it('refuses a check that Healthchecks does not know, although the status is 200', async () => {
    await startCluster()
    const { host } = await startReceiver(() => [200, 'OK (not found)'])
    expect([(await set(`http://${host}/mistyped`)).code, lab().daemon.orders]).toEqual([1, []])
  })

  it('sends no ping from a drill', async () => {
    await startCluster({ isDrill: true })
    const { host, requests } = await startReceiver()
    expect([(await set(`http://${host}/check`)).code, requests]).toEqual([1, []])
  })
})

describe('`muster events webhook`', () => {
  const TOPIC = 'shop-12-k7Qw9x'

  /** Starts a receiver that quotes the path of a request that it refuses. */
  async function receiver() {
    const { host, requests } = await startReceiver((path) => [
      path === `/${TOPIC}` ? 200 : 404,
      `no route ${path}`,
    ])
    const set = (path: string, more = '--format slack') =>
      muster(`events webhook set ${more} --yes`, { env: { MUSTER_WEBHOOK_URL: `http://${host}/${path}` } })
    return { requests, host, set }
  }

  it('sends a test event, keeps the previous webhook if that fails, and never prints the URL', async () => {
    const { server } = await startCluster()
    const { requests, host, set } = await receiver()
    const results = [await set(TOPIC), await set(`${TOPIC}-typo`), await muster('events webhook show')]
    expect(results.map(({ code }) => code)).toEqual([0, 1, 0])
    expect(results[1]?.stderr).toContain('404')
    expect(results[2]?.stdout).toContain(`${host} (format slack)`)
    expect(JSON.stringify([results, lab().daemon.orders])).not.toContain(TOPIC)
    expect([requests.length, server.webhook.current()?.url.reveal()]).toEqual([2, `http://${host}/${TOPIC}`])
    await muster('events webhook remove --yes')
    expect(server.webhook.current()).toBeNull()
  })

  it('needs a signing key for the format json, and reads the URL and the key from files', async () => {
    const { server } = await startCluster()
    const { host, set } = await receiver()
    expect(await set(TOPIC, '--format json')).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/needs a key.*--format\s+ntfy/s),
    })
    const urlFile = putFile(
      join(lab().directory, 'url'),
      `# alerts\r\nWEBHOOK_URL="http://${host}/${TOPIC}"\r\n`,
    )
    const keyFile = putFile(join(lab().directory, 'key'), 'a key of sixteen characters\n')
    expect(await set('ignored', `--url-file ${urlFile} --key-file ${keyFile}`)).toMatchObject({ code: 0 })
    expect(server.webhook.current()?.key?.current?.reveal()).toBe('a key of sixteen characters')
  })

  it('repeats a test that gets 429, and shows the text of the answer', async () => {
    await startCluster()
    const statuses = [429, 429]
    const { host } = await startReceiver(() => [statuses.pop() ?? 200, 'delivery failed'])
    const env = { MUSTER_WEBHOOK_URL: `http://${host}/${TOPIC}` }
    expect((await muster('events webhook set --format slack --yes', { env })).stdout).toContain(
      'answers with 200: delivery failed',
    )
  })

  it('refuses the URL as an argument, without repeating it', async () => {
    const { code, stderr } = await muster(`events webhook set http://127.0.0.1:1/${TOPIC}`)
    expect([code, stderr]).toEqual([2, expect.stringContaining('--url-file')])
    expect(stderr).not.toContain(TOPIC)
  })

  it('is deleted from an agent’s disk after it was removed', async () => {
    const { startAgent } = await startCluster()
    const { set } = await receiver()
    await set(TOPIC)
    const copy = join(startAgent().context.config.stateDirectory, 'webhook.json')
    await expect.poll(() => existsSync(copy)).toBe(true)

    expect(await muster('events webhook remove --yes')).toMatchObject({ code: 0 })
    startAgent()
    await expect.poll(() => existsSync(copy)).toBe(false)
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
