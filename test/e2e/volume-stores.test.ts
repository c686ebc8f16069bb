/** Tests how a backup server creates repositories, with the real restic. */
import { hash } from 'node:crypto'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { S3_REGION } from '../../lab/s3/bucket.ts'
import { PACE } from '../../lab/volumes/rig.ts'
import { randomFrom } from '../../sim/engine/random.ts'
import { SimulatedServer } from '../../sim/volumes/server.ts'
import { Host, World } from '../../sim/volumes/world.ts'
import { BACKUP_TOOLS } from '../../src/features/volumes/backup-server/backup-server.ts'
import { ensureLocalRepository } from '../../src/features/volumes/backup-server/repositories.ts'
import { readTemplate } from '../../src/features/volumes/backup-server/repository-template.ts'
import { bucketStore, directoryStore } from '../../src/features/volumes/backup-server/stores.ts'
import { recordSchema } from '../../src/features/volumes/core/record.ts'
import { previewVolumes } from '../../src/features/volumes/recovery-preview.ts'
import { copySnapshots, listSnapshots, saveDirectory } from '../../src/features/volumes/restic.ts'
import { measureDirectorySize } from '../../src/features/volumes/tools.ts'
import { testDirectory } from '../directories.ts'
import { bucketAt } from '../features/backups/served-bucket.ts'
import { behindFirewall, startTinyproxy } from '../host/base/outbound/tinyproxy.ts'

it.each([
  ['the off-site backup folder', 'folder'],
  ['the cluster’s backup record for the volume', 'record'],
])(
  'a server that takes over a volume’s backups reuses the restic repository parameters from %s, so that unchanged data is not stored twice',
  async (_, source) => {
    const [volume, usb] = [testDirectory(), testDirectory()]
    await execa('sh', ['-c', 'head -c 12000000 /dev/urandom > photos'], { cwd: volume })
    const folder = directoryStore('folder', usb, () => 'usb')
    const { server } = new SimulatedServer(new World(randomFrom(1, '')), new Host('a', true), new Map())
    const tags = {
      kind: 'live',
      bytes: 12e6,
      baseline: 0,
      machine: 'd',
      volume: 'pvc-1',
      cluster: 'ours',
    } as const
    const claim = 'shop/till'
    const record = recordSchema.parse({ volume: 'pvc-1', claim, cluster: 'ours', since: 0 })
    for (const serial of [1_000, 2_000]) {
      const own = directoryStore('server', testDirectory(), () => 'server')
      const from = await ensureLocalRepository(
        { ...server, localStore: own, offSiteStores: source === 'folder' ? [folder] : [] },
        { claim, record },
        {
          ...PACE,
          report: () => undefined,
        },
      )
      record.template = source === 'record' ? await readTemplate(from) : { config: '', key: '' }
      await saveDirectory(from, volume, { ...tags, at: serial, serial }, { ...PACE, distrustsTimes: false })
      await copySnapshots(from, await folder.findOrCreate('key', 'shop/till', PACE, from), [], PACE)
    }
    expect(await listSnapshots(await folder.findOrCreate('key', 'shop/till', PACE), PACE)).toMatchObject([
      { ...tags, serial: 1_000 },
      { serial: 2_000 },
    ])
    expect(await measureDirectorySize(usb, 'apparent', PACE)).toBeLessThan(14e6)
  },
)

it('creating a restic repository in an S3 bucket first deletes a leftover key file, unless the repository already has data', async () => {
  const { bucket, keys, port } = await bucketAt()
  const address = `http://127.0.0.1:${port}/backups`
  const store = bucketStore({
    address,
    region: S3_REGION,
    credentialsFile: keys,
    origin: { caFile: null, env: {} },
    ...PACE,
  })
  const prefix = `volumes/${hash('sha256', 'key').slice(0, 8)}/shop`
  const kept = [`${prefix}/used/keys/1`, `${prefix}/used/index/1`]
  for (const key of [`${prefix}/new/keys/1`, ...kept])
    bucket.objects.set(key, { bytes: Buffer.alloc(1), at: new Date() })
  // restic cannot use the fake bucket, so the signal keeps `restic init` from starting.
  const pace = { ...PACE, signal: AbortSignal.abort(new Error('init')) }
  for (const claim of ['shop/new', 'shop/used'])
    await expect(store.findOrCreate('key', claim, pace)).rejects.toThrow('init')
  expect([...bucket.objects.keys()]).toEqual(kept)
})

it('the S3 client and restic both use the proxy in ALL_PROXY', async () => {
  const { bucket, keys, port } = await bucketAt()
  const store = bucketStore({
    address: `http://127.0.0.1:${await behindFirewall(port)}/backups`,
    region: S3_REGION,
    credentialsFile: keys,
    origin: { caFile: null, env: { ALL_PROXY: await startTinyproxy('ConnectPort 1') } },
    ...PACE,
  })
  const config = `volumes/${hash('sha256', 'key').slice(0, 8)}/shop/till/config`
  bucket.objects.set(config, { bytes: Buffer.alloc(1), at: new Date() })
  const repository = (await store.find('key', 'shop/till')) ?? expect.fail('the repository was not found')
  // restic cannot use the fake bucket, so tinyproxy's refusal of the tunnel shows that restic asked it.
  const refused = listSnapshots({ ...repository, address: 's3:https://s3.shop.test/backups' }, PACE)
  await expect(refused).rejects.toThrow('Access violation')
})

it('a dry run of disaster recovery finds the volume backups of the destroyed cluster, and does not select another cluster’s newer backup', async () => {
  const [volume, folder] = [testDirectory(), directoryStore('folder', testDirectory(), () => 'usb')]
  await execa('touch', ['books'], { cwd: volume })
  const repository = await folder.findOrCreate('lost key', 'shop/till', PACE)
  for (const [cluster, at] of Object.entries({ lost: 1e9, test: 2e9 })) {
    const tags = {
      kind: 'live',
      bytes: 1,
      baseline: 0,
      machine: 'd',
      volume: 'pvc-1',
      cluster,
      at,
      serial: at,
    } as const
    await saveDirectory(repository, volume, tags, { ...PACE, distrustsTimes: false })
  }
  const { server } = new SimulatedServer(new World(randomFrom(1, '')), new Host('a', true), new Map())
  const own = directoryStore('server', testDirectory(), () => 'server')
  const claims = ['shop/till', 'shop/new'].map((claim) => ({ claim, cluster: 'lost' }))
  expect(
    await previewVolumes(
      { ...server, tools: BACKUP_TOOLS, localStore: own, offSiteStores: [folder] },
      { key: 'lost key', claims },
      PACE.signal,
    ),
  ).toMatchObject([
    { backup: { cluster: 'lost', at: 1e9, place: 'usb' }, doubts: [expect.stringContaining('much newer')] },
    { backup: null },
  ])
})
