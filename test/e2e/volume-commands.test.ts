/**
 * Runs `muster volume` against the volume feature of two servers, with the real jobs, restic and file system. The
 * Kubernetes API and the transport of peer calls are fakes.
 */
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { execa } from 'execa'
import { beforeEach, expect, it, onTestFinished } from 'vitest'
import { Disk, unmountDisksIn } from '../../lab/machines/disk.ts'
import { FakeKubernetes } from '../../sim/volumes/kubernetes.ts'
import { volumesFeature } from '../../src/features/volumes/feature.ts'
import { recordName } from '../../src/features/volumes/kubernetes/records.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import type { Feature } from '../../src/host/daemon/feature.ts'
import { type PeerClient, startPeers } from '../../src/host/net/rpc/peers.ts'
import { useDaemon } from '../cli/daemon.ts'
import { run } from '../cli/run.ts'
import { useEmptyDirectory } from '../directories.ts'
import { eventually } from '../eventually.ts'
import { serveKubernetes } from '../features/served-kubernetes.ts'
import { bucketWith } from '../features/volumes/served-repository.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'

const lab = useDaemon()

/** Volumes and backups get a disk of their own, because muster makes no backup on a disk that is 85 % full. */
const scratch = useEmptyDirectory()
const directory = join(scratch, 'disk')
beforeEach(async () => {
  mkdirSync(directory)
  onTestFinished(() => unmountDisksIn(scratch))
  await Disk.create(directory, '4G')
})

const muster = (line: string) => run(['volume', ...line.split(' '), '--socket', lab().socket])
async function succeeds(line: string): Promise<string> {
  const { code, stdout, stderr } = await muster(line)
  expect(code, stderr).toBe(0)
  return stdout
}
const fails = async (line: string, message: string) =>
  expect(await muster(line)).toMatchObject({ code: 1, stderr: expect.stringContaining(message) })
const sh = async (script: string) => (await execa('sh', ['-ec', script], { cwd: directory })).stdout

/** Starts the servers `a` and `b`, and returns `a`, which receives the commands. `s3` enables a recovery drill. */
async function startServers(
  kubernetes: FakeKubernetes,
  kind = 'k3s',
  s3: object | null = null,
): Promise<Feature> {
  const kubeconfig = await serveKubernetes(kubernetes)
  const members = ['a', 'b'].map((id) => ({
    id,
    name: id,
    address: '127.0.0.1',
    role: 'server',
    alive: true,
    stage: 'ready',
  }))
  const features = new Map<string | null, Feature>()
  const peerOf = (self: string | null) =>
    startPeers({ self, nodes: () => members, handlers: () => features.get(self)?.peerCalls } as never)
  const peers: PeerClient = {
    ask: (id, ...call) => peerOf(id).ask(id, ...call),
    send: (id, ...call) => peerOf(id).send(id, ...call),
  }
  for (const self of members) {
    kubernetes.put('nodes', {
      metadata: { name: self.id },
      ...{ status: { conditions: [{ type: 'Ready', status: 'True' }] } },
    })
    const context = {
      ...peers,
      self: self.id,
      config: { stateDirectory: `${directory}/${self.id}`, backups: { folder: null } },
      origin: { caFile: null, env: {} },
      clock: SYSTEM_CLOCK,
      log: () => undefined,
      settings: () => ({ volumeBackupsMs: 0 }),
      driver: { plan: () => null },
      members: () => members,
      status: () => ({ ...readyStatus(), self, cluster: { ...readyStatus().cluster, leader: 'a' } }),
      distribution: () => ({ kind }),
      kubeconfig: async () => kubeconfig,
    }
    const feature = volumesFeature(
      context as never,
      { destinations: () => [], isDrill: () => s3 !== null, bucket: () => s3 } as never,
    )
    onTestFinished(async () => {
      await feature.stop?.()
    })
    features.set(self.id, feature)
  }
  const first = features.get('a') ?? expect.fail()
  lab().daemon.featureRoutes = () => [...(first.routes ?? [])]
  await lab().start()
  return first
}

it('`muster volume` backs up and restores a volume, and can still extract files from the backup after the PVC is deleted', async () => {
  const kubernetes = new FakeKubernetes()
  const volume = localVolume('till', 'a', 'default')
  volume.spec.local.path = `${directory}/till`
  kubernetes.put('persistentvolumes', volume)
  kubernetes.put('persistentvolumeclaims', { metadata: { name: 'till', namespace: 'default' } })
  await sh(`mkdir -p a b out till/pics/[x]/empty; cd till; echo monday >books
    cd pics/*; head -c 900K /dev/urandom >käse; chmod 4755 käse; ln -s /data/books link`)
  const feature = await startServers(kubernetes)

  expect(await succeeds('save till')).toMatch(/consistent; on b/)
  await sh('echo tuesday >till/books')
  await succeeds('restore till --yes')
  expect(await sh('cat till/books till.aside-*/books')).toBe('monday\ntuesday')
  expect(kubernetes.objects.get('persistentvolumes/pvc-till')?.spec).toEqual(volume.spec)

  const aside = await sh(`echo ${directory}/till.aside-*`)
  expect(await succeeds('list --set-aside')).toMatch(
    new RegExp(`^a +9\\d\\d kB +${aside} +set aside +default/till +replaced by .* exist nowhere else$`, 'm'),
  )
  expect(await succeeds('list')).toContain(aside)

  await sh('echo wednesday >till/books')
  await succeeds(`get till books --from a:${aside} --output ${directory}/out/aside`)
  await succeeds(`get till pics --from a:${aside}/ --output ${directory}/out/aside-pics`)
  expect(await sh('cat out/aside; diff -r --no-dereference till/pics out/aside-pics; rm -r out/*')).toBe(
    'tuesday',
  )
  for (const from of [`a:${directory}/till`, `a:${directory}/out`, `b:${directory}/out`]) {
    await fails(`get till . --from ${from} --output ${directory}/out/x`, 'is neither a set-aside copy nor')
    await fails(`restore till --from ${from} --yes`, 'is neither a set-aside copy nor')
  }
  await fails(`restore till --from c:${aside} --yes`, 'no machine is called c')
  for (const options of ['--from till', `--from a:${aside} --at 3h`]) {
    expect((await muster(`restore till ${options} --yes`)).code).toBe(2)
  }

  const replaced = /what was there is in (\S+)/.exec(
    await succeeds(`restore till --from a:${aside} --yes`),
  )?.[1]
  expect(await sh(`cat till/books ${aside}/books ${replaced}/books`)).toBe('tuesday\ntuesday\nwednesday')
  await succeeds(`discard a ${replaced} --yes`)
  expect(feature.problems?.()).toMatchObject([{ code: expect.stringContaining('volume.set-aside.') }])
  await fails(`discard a ${directory}/till --yes`, 'contains the volume of default/till')
  await fails(
    `discard a ${directory}/out --yes`,
    'is neither a set-aside copy nor an unclaimed volume directory',
  )
  expect((await muster(`discard a ${aside}`)).code).toBe(2)
  await succeeds(`discard a ${aside} --yes`)
  expect([await sh('echo till*'), feature.problems?.()]).toEqual(['till', []])

  expect(await succeeds('list --deleted')).toContain('no backups of deleted claims')
  kubernetes.objects.delete('persistentvolumeclaims/till')
  const output = `--output ${directory}/out`
  await Promise.all([
    expect(succeeds('list --deleted')).resolves.toMatch(/^default\/till\n.*\n.* consistent +a +a, b$/m),
    succeeds(`get till /books ${output}/books`),
    succeeds(`get till pics/[x]/ ${output}/pics`),
    fails(`get till data/books ${output}/none`, 'does not contain data/books'),
    fails(`get other books ${output}/none`, 'no backup of default/other was found'),
    fails(`get till books ${output}`, 'already exists'),
  ])
  expect(
    await sh('diff -r --no-dereference till/pics/* out/pics; cat out/books; ls -A out; find out -perm -4000'),
  ).toBe('monday\nbooks\npics')
})

it('`muster volume get` brings an SQLite database with the rows in its write-ahead log', async () => {
  const kubernetes = new FakeKubernetes()
  const volume = localVolume('till', 'a', 'default')
  volume.spec.local.path = `${directory}/till`
  kubernetes.put('persistentvolumes', volume)
  kubernetes.put('persistentvolumeclaims', { metadata: { name: 'till', namespace: 'default' } })
  await sh('mkdir a b out till app')
  {
    // Closing the database would move the rows into its main file, so the files are copied as after a power cut.
    using database = new DatabaseSync(`${directory}/app/till.db`)
    database.exec('PRAGMA journal_mode = WAL; CREATE TABLE sales (item); INSERT INTO sales VALUES (1), (2)')
    await sh('cp app/* till')
  }
  await startServers(kubernetes)
  await succeeds('save till')
  await succeeds('restore till --yes')
  const aside = await sh(`echo ${directory}/till.aside-*`)

  for (const [name, flags] of Object.entries({ backup: '', aside: ` --from a:${aside}` })) {
    const output = `${directory}/out/${name}`
    expect(await succeeds(`get till till.db --output ${output}${flags}`)).toContain(`${output}-wal`)
    using copy = new DatabaseSync(output)
    expect(copy.prepare('SELECT item FROM sales').all()).toEqual([{ item: 1 }, { item: 2 }])
  }

  // SQLite would apply another database's journal to the download.
  await sh('rm out/*; touch out/old-journal')
  await fails(
    `get till till.db --from a:${aside} --output ${directory}/out/old`,
    'old-journal already exists',
  )
  expect(await sh('ls -A out')).toBe('old-journal')
})

it('`muster volume list` and the problems name each annotated claim that muster cannot protect', async () => {
  const kubernetes = new FakeKubernetes()
  const putClaim = (name: string, key: string, source?: object): void => {
    const metadata = { name, namespace: 'default', annotations: { [key]: 'true' } }
    kubernetes.put('persistentvolumeclaims', { metadata })
    const volume = localVolume(name, 'a', 'default')
    if (source) kubernetes.put('persistentvolumes', { ...volume, spec: { ...volume.spec, ...source } })
  }
  putClaim('block', 'muster.dev/failover', { volumeMode: 'Block' })
  putClaim('csi', 'muster.dev/failover', { local: undefined, csi: { driver: 'nfs.csi.k8s.io' } })
  putClaim('host', 'muster.dev/failover', { local: undefined, hostPath: { path: '/srv/host' } })
  putClaim('unbound', 'muster.dev/failover')
  putClaim('typo', 'muster.dev/fail-over', {})
  putClaim('unbound-typo', 'muster.dev/fail-over')
  const feature = await startServers(kubernetes)

  expect((await succeeds('list')).match(/^at risk: .*$/gm)).toEqual([
    expect.stringMatching(/default\/block would not fail over now: .* a block device$/),
    expect.stringMatching(/default\/csi would not fail over now: .* the driver nfs.csi.k8s.io$/),
    expect.stringMatching(/default\/host would not fail over now: .* a hostPath$/),
    expect.stringMatching(/default\/unbound would not fail over now: it is not bound to a volume$/),
  ])
  expect(await feature.standbys?.()).toHaveLength(4)
  expect(feature.problems?.().map(({ code }) => code)).toEqual(
    expect.arrayContaining([
      ...['block', 'csi', 'host', 'unbound'].map((name) => `volume.no-failover.default/${name}`),
      ...['typo', 'unbound-typo'].map((name) => `volume.annotation.default/${name}`),
    ]),
  )
})

it('`muster volume list` prints "does not run Kubernetes" on a cluster that runs only etcd', async () => {
  await startServers(new FakeKubernetes(), 'etcd')
  const { stderr } = await muster('list')
  expect(stderr).toContain('does not run Kubernetes')
  expect(stderr).not.toContain('on a server')
})

it('a disaster recovery drill restores a volume backup made by muster 0.3.0 without writing to the S3 bucket', async () => {
  const fixture = `${import.meta.dirname}/../fixtures/ff7c959e`
  const stored = (name: string) => JSON.parse(readFileSync(`${fixture}/volume-${name}.json`, 'utf8'))
  const { bucket, s3 } = await bucketWith(`${fixture}/node-2`)
  const kubernetes = new FakeKubernetes()
  kubernetes.put('secrets', stored('secret'))
  for (const name of ['lost', 'till']) {
    const volume = localVolume(name, 'node-1', 'default')
    volume.spec.local.path = `${directory}/${name}`
    kubernetes.put('persistentvolumes', volume)
    kubernetes.put('persistentvolumeclaims', { metadata: { name, namespace: 'default' } })
    const record = stored('record').data.record.replaceAll('till', name)
    kubernetes.put('configmaps', { metadata: { name: recordName(`pvc-${name}`) }, data: { record } })
  }
  await sh('mkdir a b')
  await startServers(kubernetes, 'k3s', s3)
  await eventually(async () =>
    expect(JSON.parse(await succeeds('list --json')).volumes).toMatchObject([
      { isAwaitingRestore: true, restoreError: { message: expect.stringContaining('no backup') } },
      { isAwaitingRestore: false, restoreError: null },
    ]),
  )
  // The restore has downloaded only the newest backup, so the older one is read from the bucket.
  const got = await succeeds(
    `get till books --at ${new Date(1_798_510_711_000).toISOString()} --output ${directory}/old --json`,
  )
  expect(JSON.parse(got).backup.store).toBe('bucket')
  expect(await sh('cat old till/books')).toBe('monday\ntuesday')
  expect(await succeeds('save till')).toMatch(/consistent; on [ab], [ab]$/m)
  expect(bucket.requests.filter((request) => !/^(GET|HEAD) /.test(request))).toEqual([])
})
