/**
 * Tests docs/volumes.md end to end on the real k3s with local-path volumes. SQLite runs in a Deployment and PostgreSQL
 * in a StatefulSet, and both write continuously. SeaweedFS (WEED_BIN) provides the S3 bucket. The tests build on each
 * other.
 */
import { readFileSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { getText } from '../../lab/machines/api.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { installMissing } from '../../lab/machines/packages.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { postgresCheck, postgresRows, postgresWriter } from '../../lab/volumes/postgres.ts'
import { SQLITE_CHECK, sqliteOf, sqliteWriter } from '../../lab/volumes/sqlite.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { listedOn, succeeds } from '../k3s/volume-checks.ts'
import { backsUpWithoutFailedCalls, getsFiles } from '../k3s/volume-data-cases.ts'
import { leaveOut } from '../left-out.ts'

const TIMEOUT_MS = 900_000
/** A backup of 2 GB takes more than 15 minutes on a busy computer. */
const MUSTER_COMMAND_MS = 1_500_000
const SOON = { timeout: 300_000, interval: 2_000 }
const WEED = fileIn(process.env, 'WEED_BIN')
const BUCKET = 'http://10.77.0.6:8333/backups/shop-12'
const KEYS = 'export AWS_ACCESS_KEY_ID=shop\nexport AWS_SECRET_ACCESS_KEY=a-secret-of-the-lab\n'
const BACKUPS = testedK3s.has.includes('night') ? 30 : 1
const MANUAL = ['volumes.md', 'volumes-in-detail.md']
  .map((page) => readFileSync(new URL(`../../docs/${page}`, import.meta.url), 'utf8'))
  .join('\n')

const CLAIM = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '2Gi' } } }
/** Host paths that the pods mount to run the host's programs. */
const HOST_PATHS = ['/usr', '/lib', '/lib64', '/bin', '/etc/passwd']
const workload = (kind: string, name: string, script: string, volumes: object[], more: object) => ({
  apiVersion: 'apps/v1',
  kind,
  metadata: { name, namespace: 'default' },
  spec: {
    ...more,
    selector: { matchLabels: { app: name } },
    template: {
      metadata: { labels: { app: name } },
      spec: {
        terminationGracePeriodSeconds: 1,
        volumes: [...volumes, ...HOST_PATHS.map((path, i) => ({ name: `m${i}`, hostPath: { path } }))],
        containers: [
          {
            name,
            image: /image: (\S+)/.exec(EXAMPLE_APP)?.[1],
            workingDir: '/data',
            command: ['sh', '-ec', script],
            volumeMounts: [
              { name: 'data', mountPath: '/data' },
              ...HOST_PATHS.map((mountPath, i) => ({ name: `m${i}`, mountPath, readOnly: true })),
            ],
          },
        ],
      },
    },
  },
})
/** Allows a long pause, so that a busy host does not fail the test. */
const annotations = { 'muster.dev/backup-pause': '30s' }
const SHOP = [
  {
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    metadata: { name: 'till', namespace: 'default', annotations },
    spec: CLAIM,
  },
  workload(
    'Deployment',
    'till',
    `[ -s till.db ] || ${sqliteOf(20)}; ${sqliteWriter('wal')}`,
    [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }],
    {},
  ),
  workload('StatefulSet', 'books', postgresWriter('/dev/shm'), [], {
    volumeClaimTemplates: [{ metadata: { name: 'data', annotations }, spec: CLAIM }],
  }),
]
const NOTES = workload('StatefulSet', 'notes', 'date >> starts; exec sleep 1d', [], {
  volumeClaimTemplates: [{ metadata: { name: 'data' }, spec: CLAIM }],
})
const NOTES_CLAIM = 'default/data-notes-0'
const TILL = { claim: 'default/till', pod: 'deploy/till', rows: SQLITE_CHECK, check: SQLITE_CHECK }
const BOOKS = {
  claim: 'default/data-books-0',
  pod: 'books-0',
  rows: postgresRows('/dev/shm'),
  check: postgresCheck('/run/postgres'),
}
const APPS = [TILL, BOOKS]

const verifiedRowCount = (output: string): number =>
  Number(/^(?:ok 1 |t\|)([1-9]\d*)$/.exec(output)?.[1] ?? expect.fail(output))

const NAME = 'with databases on local volumes,'
if (WEED === null) leaveOut(NAME, 'WEED_BIN')
else describeNeeds(['containerd', 'images'], NAME, scenario)

function scenario(): void {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost
  let s3Host: LabHost

  async function formCluster(hosts: readonly LabHost[]): Promise<void> {
    await startAll(hosts.filter(({ running }) => !running))
    server = (await serversOf(cluster, hosts))[0]?.host ?? expect.fail('one is a server')
    agent = hosts.find((host) => host !== server) ?? expect.fail('one is an agent')
  }
  const sh = (host: LabHost, script: string) =>
    succeeds(host.exec(['sh', '-ec', script], { timeoutMs: TIMEOUT_MS }))
  const kubectl = (...words: string[]) =>
    succeeds(server.exec([testedK3s.binary ?? '', 'kubectl', ...words], { timeoutMs: TIMEOUT_MS }))
  async function tryMuster(line: string) {
    const done = await server.muster(line.split(' '), { timeoutMs: MUSTER_COMMAND_MS })
    process.stderr.write(`${new Date().toISOString()} $ muster ${line}\n${done.stderr}\n${done.stdout}\n`)
    return done
  }
  const muster = (line: string) => succeeds(tryMuster(line))
  /** Returns the muster command in docs/volumes.md that begins with `start`. */
  const documentedCommand = (start: string): string =>
    new RegExp(`^muster (${start}.*?)( +#.*)?$`, 'm').exec(MANUAL)?.[1] ?? expect.fail(start)
  const inPod = ({ pod }: typeof TILL, script: string) => kubectl('exec', pod, '--', 'sh', '-ec', script)
  const untilAnswers = (app: typeof TILL) =>
    expect.poll(() => inPod(app, app.rows).then(verifiedRowCount), SOON).toBeGreaterThan(0)
  /** Records the last row with its timestamp. An app that lost the row would reuse its ID with a later timestamp. */
  async function lastSale() {
    const sale = (id: string) =>
      inPod(TILL, `sqlite3 -cmd '.timeout 60000' till.db 'select * from sales where id = ${id}'`)
    const last = await sale('(select max(id) from sales)')
    return { untilBack: () => expect.poll(() => sale(last.split('|')[0] ?? ''), SOON).toBe(last) }
  }

  beforeAll(async () => {
    await installMissing('databases', console.log)
    cluster = await createCluster({
      name: 'k3s-volume-apps',
      hosts: 5,
      expect: 2,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { promote: 'any', backups: { s3: BUCKET, s3_credentials_file: `${SHARED_PATH}/keys` } },
      settings: {
        bin: testedK3s.binary,
        args: [...WITH_ADD_ONS, '--disable=traefik,servicelb'],
        agent: { args: WITH_ADD_ONS.filter((arg) => !arg.startsWith('--disable')) },
      },
    })
    cluster.lab.share('keys', KEYS)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    s3Host = await cluster.lab.addHost()
    const flags = `-dir=${DISK_PATH} -ip=${s3Host.address} -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=64`
    s3Host.spawn(['sh', '-c', `${KEYS}exec ${WEED} server -s3 ${flags} >${DISK_PATH}/weed.log 2>&1`])
    await formCluster(cluster.lab.hosts.slice(0, 2))
    await sh(
      s3Host,
      `mkdir -m 777 /run/postgres; echo s3.bucket.create -name backups | ${WEED} shell -master=${s3Host.address}:9333`,
    )
    await kubectl('cordon', server.name)
    await muster(
      `app apply ${cluster.lab.share('shop.yaml', SHOP.map((one) => stringify(one)).join('---\n'))} --yes`,
    )
  })
  afterAll(() => cluster?.lab.destroy())

  it('muster backs up each volume to S3 automatically, and the plain restic CLI can restore an intact database from the backup', async () => {
    for (const app of APPS) await untilAnswers(app)
    await kubectl('uncordon', server.name)
    await cluster.lab.sync(agent)
    for (const { claim } of APPS)
      await expect
        .poll(() => listedOn(server, claim), SOON)
        .toMatchObject({ places: [server.name, 's3://backups/shop-12'] })
    expect(await muster(documentedCommand('volume list'))).toMatch(/default\/till .* ago/)
    const key = await sh(server, `${testedK3s.binary} ${/^kubectl .*muster-volume-backups.*$/m.exec(MANUAL)}`)
    const resticScript = /^export RESTIC_REPOSITORY[^`]*/m
      .exec(MANUAL)?.[0]
      .replace(/https:\S+shop-12/, BUCKET)
    for (let round = 0; round < BACKUPS; round++)
      for (const app of APPS) {
        const before = verifiedRowCount(await inPod(app, app.rows))
        expect(await muster(`volume save ${app.claim}`)).toContain('consistent, paused for')
        const script = `${KEYS}export RESTIC_CACHE_DIR=/run/restic; key=${key} claim=${app.claim}
          cd /run; rm -rf restored; { ${resticScript} } >&2; chmod 755 restored; cd restored/*; ${app.check}`
        expect(verifiedRowCount(await sh(s3Host, script))).toBeGreaterThanOrEqual(before)
      }
  })

  it('`volume restore` restores a volume on another machine if the volume’s machine loses power during a backup', async () => {
    const sale = await lastSale()
    await muster('volume save till')
    const saving = tryMuster('volume save till')
    await sh(agent, 'until pgrep -x restic; do sleep 0.05; done')
    await cluster.lab.powerOff(agent)
    await saving
    await expect.poll(() => listedOn(server, TILL.claim), SOON).toMatchObject({ isAlive: false })
    await muster(`${documentedCommand('volume restore')} --yes`)
    await muster(`volume restore ${BOOKS.claim} --yes`)
    await sale.untilBack()
    for (const app of APPS) await untilAnswers(app)
    await cluster.lab.powerOn(agent)
    await formCluster([server, agent])
  })

  it('`volume move` moves a volume to another machine without losing the latest write', async () => {
    const sale = await lastSale()
    if ((await listedOn(server, TILL.claim)).machine === agent.name) await muster('volume move till --yes')
    await muster(`${documentedCommand('volume move').replace('rack-2', agent.name)} --yes`)
    await sale.untilBack()
    expect(await kubectl('get', 'pods', '-l', 'app=till', '-o', 'wide')).toContain(agent.name)
  })

  it.each([
    ['during the data transfer', 'the volume’s machine', '.muster/$name/incoming/part/*'],
    ['during the app’s shutdown', 'all machines', '.muster/$name/incoming/*-*/*'],
    ['during the final directory swap', 'all machines', '$name.aside-*'],
  ])('`volume restore` stays atomic if a power cut %s hits %s', async (_, whose, trigger) => {
    const { path } = await listedOn(server, TILL.claim)
    const mark = (word: string) => inPod(TILL, `echo ${word} | tee a z; sync a z .`)
    await mark('saved')
    await muster('volume save till')
    const at = new Date((await listedOn(server, TILL.claim)).backup?.at ?? 0).toISOString()
    await mark('later')
    await sh(agent, `rm -rf ${path}.aside-*`)
    const restore = `volume restore till --at ${at} --yes`
    const restoring = tryMuster(restore)
    const reached = `cd ${dirname(path)}; name=${basename(path)}; until [ -e ${trigger} ]; do sleep 0.01; done`
    await sh(agent, reached)
    const victims = whose === 'all machines' ? [agent, server] : [agent]
    await Promise.all(victims.map((host) => cluster.lab.powerOff(host)))
    for (const host of victims) await cluster.lab.powerOn(host)
    await Promise.all([formCluster([server, agent]), restoring])
    await expect.poll(() => listedOn(server, TILL.claim), SOON).toMatchObject({ order: null })
    await untilAnswers(TILL)
    expect(await inPod(TILL, 'cat a z')).toMatch(/^(saved|later)\n\1$/)
    // A restarted kubelet can run pods for ten seconds before it reports its Node as ready.
    await kubectl('wait', '--for=condition=Ready', `node/${agent.name}`, '--timeout=5m')
    await muster(restore)
    await expect.poll(() => inPod(TILL, 'cat a z'), SOON).toBe('saved\nsaved')
  })

  it('a volume backup includes the SQL dump written by the command in the PVC’s `muster.dev/backup-command` annotation', async () => {
    const annotate = (rest: string) =>
      kubectl('annotate', '--overwrite', 'pvc', 'till', `muster.dev/backup-command${rest}`)
    const consistent = new Date((await listedOn(server, TILL.claim)).backup?.at ?? 0).toISOString()
    await annotate('=seq 100000 >&2; exit 7')
    expect((await tryMuster('volume save till')).stderr).toMatch(/exit code:? 7/)
    await annotate(`=sqlite3 /data/till.db '.dump sales' > /data/dump.sql`)
    await kubectl('annotate', 'pvc', 'till', 'muster.dev/backup-file=dump.sql')
    expect(await muster('volume save till')).toContain('with a dump')
    await annotate('-')
    await inPod(TILL, 'rm dump.sql')
    await muster('volume restore till --yes')
    await expect.poll(() => inPod(TILL, 'tail -n 1 dump.sql'), SOON).toBe('COMMIT;')
    // The database beside the dump is a live copy and may be corrupt, so the later tests must not use it.
    await muster(`volume restore till --at ${consistent} --yes`)
    await untilAnswers(TILL)
  })

  it('an app answers every request during the backup of its 2 GB volume, and single files can be fetched from that backup', async () => {
    const site = { lab: cluster.lab, server, hosts: [server, agent], kubectl, muster, sh }
    await backsUpWithoutFailedCalls(site)
    await getsFiles(site)
  })

  it('`volume restore` succeeds, and cancels the running backup, if that backup hangs on an unresponsive S3 bucket', async () => {
    const saving = tryMuster(`volume save ${BOOKS.claim}`)
    await sh(
      server,
      `until pgrep --ns $$ --nslist net -ax restic | grep -q ' copy .*books'; do sleep 0.1; done`,
    )
    await sh(
      s3Host,
      `nft 'add table ip cut; add chain ip cut input { type filter hook input priority 0; }; add rule ip cut input tcp dport 8333 drop'`,
    )
    await muster(`volume restore ${BOOKS.claim} --yes`)
    expect((await saving).stderr).toContain('cancelled by a restore')
    await untilAnswers(BOOKS)
  })

  it('`volume list` shows no off-site backup for a volume that was created during an S3 outage', async () => {
    await muster(`app apply ${cluster.lab.share('notes.yaml', stringify(NOTES))} --yes`)
    await expect
      .poll(() => listedOn(server, NOTES_CLAIM), SOON)
      .toMatchObject({ places: [server.name], offSite: null })
    expect(await muster('volume list')).toMatch(/data-notes-0 .* no$/m)
  })

  it('`volume move` interrupts an app’s writes for less than 30 s when it moves a 2 GB volume to another machine', async () => {
    const sqlite = async (query: string) =>
      Number(await inPod(TILL, `sqlite3 -cmd '.timeout 60000' till.db '${query}'`))
    const photos = () => inPod(TILL, 'cat photos/* | cksum')
    const [before, first] = [await photos(), await sqlite('select max(id) from sales')]
    const cancelled = tryMuster(`volume move till --to ${server.name} --yes`)
    await expect
      .poll(async () => (await listedOn(server, TILL.claim)).order?.progress, SOON)
      .toContain('while the app runs')
    await muster('volume cancel till')
    expect((await cancelled).stderr).toContain('cancelled by an operator')
    await muster(`volume move till --to ${server.name} --yes`)
    const movedAt = Date.now()
    // `at` is the Julian day in milliseconds.
    await expect
      .poll(() => sqlite('select max(at) - 210866760000000 from sales'), SOON)
      .toBeGreaterThan(movedAt)
    const downMs = await sqlite(
      `select max(gap) from (select at - lag(at) over (order by id) as gap from sales where id >= ${first})`,
    )
    process.stderr.write(`longest time between two writes during the move: ${downMs} ms\n`)
    expect(await photos()).toBe(before)
    await untilAnswers(TILL)
    await inPod(TILL, 'rm -r photos')
    expect(downMs).toBeLessThan(30_000)
  })

  it('muster reports a missing off-site volume backup during an S3 outage, and uploads the backup after the outage', async () => {
    const events = () => getText(server.access.socket(), '/v1/notices')
    await expect.poll(events, SOON).toContain('lacks the newest backup of')
    await sh(s3Host, 'nft delete table ip cut')
    expect((await tryMuster('volume save till')).stderr).toContain('almost empty')
    await muster('volume save till --accept-size')
    await expect
      .poll(() => listedOn(server, NOTES_CLAIM), SOON)
      .toMatchObject({ offSite: { place: 's3://backups/shop-12' }, problems: [] })
    await expect.poll(() => muster('status'), SOON).toMatch(/off site with app +3 of 3/)
  })

  it('new machines restore all volumes from S3 after the loss of all machines, even if the machine names differ', async () => {
    await untilAnswers(BOOKS)
    const [automatic = ''] = /new-volume-or-app-[\da-f-]+/.exec(await muster('snapshot list')) ?? []
    const firstStart = () => kubectl('exec', 'notes-0', '--', 'head', '-n1', 'starts')
    const notes = await firstStart()
    const sale = await lastSale()
    await inPod(BOOKS, 'echo before > fire')
    for (const { claim } of APPS) await muster(`volume save ${claim}`)
    await Promise.all([server, agent].map((host) => cluster.lab.powerOff(host)))
    await formCluster(cluster.lab.hosts.slice(2, 4))
    await muster(`snapshot restore s3://backups/shop-12/${automatic} --yes`)
    await muster('status --wait ready --timeout 15m')
    await sale.untilBack()
    for (const app of APPS) await untilAnswers(app)
    expect(await inPod(BOOKS, 'cat fire')).toBe('before')
    await expect.poll(firstStart, SOON).toBe(notes)
    // The status counts only the new cluster's own backups, which begin after the restore.
    await expect.poll(() => muster('status'), SOON).toContain('volumes saved')
    await muster('config set volume_backups 15m --yes')
  })

  it('a volume’s next backup goes to a different server if the server with the last backup is nearly out of disk space', async () => {
    const hosts = [server, agent, cluster.host(5)]
    await cluster.host(5).startDaemon()
    await expect.poll(() => serversOf(cluster, hosts), SOON).toHaveLength(3)
    await muster('volume save till')
    const { machine, otherServer } = await listedOn(server, TILL.claim)
    const full =
      hosts.find(({ name }) => name === otherServer) ?? expect.fail('no other server has the backup')
    await sh(full, `cd ${DISK_PATH}; fallocate -l $(($(stat -fc '(%a - %b * 12 / 100) * %S' .))) filler`)
    await muster('volume save till')
    expect((await listedOn(server, TILL.claim)).otherServer).toBe(
      hosts.find(({ name }) => name !== machine && name !== otherServer)?.name,
    )
  })
}
