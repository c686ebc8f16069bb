/** Stores backups in SeaweedFS (WEED_BIN), and looks for them with new clients, as a recovery does. */
import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { fileIn } from '../../../lab/machines/real-program.ts'
import { S3_CREDENTIALS, S3_REGION } from '../../../lab/s3/bucket.ts'
import { type RealS3, S3_DOMAIN, startSeaweedFs } from '../../../lab/s3/seaweedfs.ts'
import { PACE } from '../../../lab/volumes/rig.ts'
import { randomFrom } from '../../../sim/engine/random.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { CLAIM, FULL_BYTES, Host, World } from '../../../sim/volumes/world.ts'
import { S3Destination, type S3Options } from '../../../src/features/backups/s3-destination.ts'
import { copyOffSite } from '../../../src/features/volumes/backup-server/back-up.ts'
import { BACKUP_TOOLS, type BackupServer } from '../../../src/features/volumes/backup-server/backup-server.ts'
import { bucketStore, directoryStore } from '../../../src/features/volumes/backup-server/stores.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { changeRecord } from '../../../src/features/volumes/kubernetes/records.ts'
import { previewVolumes } from '../../../src/features/volumes/recovery-preview.ts'
import { saveDirectory } from '../../../src/features/volumes/restic.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { limitConcurrency } from '../../../src/host/base/limit-concurrency.ts'
import { defined } from '../../defined.ts'
import { putFile, testDirectory, useSharedDirectory } from '../../directories.ts'
import { leaveOut } from '../../left-out.ts'
import { backupIn } from './fixtures.ts'

const WEED = fileIn(process.env, 'WEED_BIN')
const NAME = 'with a real S3 server,'
const STYLES = { path: `http://${S3_DOMAIN}/backups`, 'virtual-hosted': `http://backups.${S3_DOMAIN}` }
const VOLUMES = `volumes/${hash('sha256', 'key').slice(0, 8)}`
/** More objects than fit on one page of a listing. Their names sort before those of the backups. */
const MANY = Array.from({ length: 1_050 }, (_, i) => `a-${i}`)

if (WEED === null) leaveOut(NAME, 'WEED_BIN')
else describe(NAME, () => scenario(WEED))

function scenario(weed: string): void {
  const directory = useSharedDirectory()
  let s3: RealS3

  const optionsFor = (address: string): S3Options => ({
    address,
    region: S3_REGION,
    credentialsFile: putFile(join(testDirectory(), 'keys'), S3_CREDENTIALS),
    origin: { caFile: null, env: s3.env },
    signal: PACE.signal,
  })

  /** Returns a server with an empty disk, the real restic, and a fake Kubernetes with one volume. */
  function newServer(address: string): BackupServer {
    const world = new World(randomFrom(1, ''))
    const host = new Host('a', true)
    world.install(host, FULL_BYTES)
    const { server } = new SimulatedServer(world, host, new Map())
    const bucket = bucketStore(optionsFor(address))
    return {
      ...server,
      clock: SYSTEM_CLOCK,
      tools: BACKUP_TOOLS,
      api: {
        ...server.api,
        request: async (method, path, body) => JSON.stringify(world.kubernetes.handle(method, path, body)),
      },
      localStore: directoryStore('server', testDirectory(), () => 'a'),
      offSiteStores: [bucket],
      view: () => ({ ...server.view(), offSiteLocations: [bucket.locationName()] }),
    }
  }

  beforeAll(async () => {
    s3 = await startSeaweedFs(weed, directory, 'backups')
    const limited = limitConcurrency(8)
    const keys = MANY.flatMap((name) => [`crowded/${name}`, `crowded/${VOLUMES}/shop/${name}/config`])
    await Promise.all(keys.map((key) => limited(() => s3.put(key))))
  })
  afterAll(() => s3?.[Symbol.asyncDispose]())

  describe.each(Object.entries(STYLES))('and a URL in %s style,', (style, bucketUrl) => {
    describe.each([
      ['without folder objects', `plain-${style}`, false],
      ['with folder objects', `folder-${style}`, true],
      ['with more than 1,000 other objects', 'crowded', true],
    ])('%s,', (_, prefix, hasFolders) => {
      const address = `${bucketUrl}/${prefix}`

      beforeAll(async () => {
        const folders = ['', 'images/', 'volumes/', `${VOLUMES}/`, `${VOLUMES}/shop/`, `${VOLUMES}/${CLAIM}/`]
        for (const folder of hasFolders ? folders : []) await s3.put(`${prefix}/${folder}`)
      })

      it('a new machine lists and downloads a datastore backup', async () => {
        const { path, ...backup } = await backupIn(testDirectory(), style)
        await new S3Destination(optionsFor(address)).put(backup, path)
        const recovering = new S3Destination(optionsFor(address))
        expect(await recovering.list()).toContainEqual({ ...backup, verifiedAt: expect.any(Number) })
        expect(recovering.name).toBe(`s3://backups/${prefix}`)
        await recovering.fetch(style, `${path}.fetched`)
        expect(readFileSync(`${path}.fetched`).equals(readFileSync(path))).toBe(true)
      })

      it('a new machine finds a volume’s backup', async () => {
        const server = newServer(address)
        const volume = defined((await readInventory(server.api)).volumes[0])
        const at = 1_000 * Math.floor(Date.now() / 1_000)
        const saved = { kind: 'consistent', bytes: 1, at } as const
        const tags = { ...saved, baseline: 0, machine: 'a', volume: volume.name, cluster: 'first' }
        const data = testDirectory()
        putFile(join(data, 'books'), style)
        const repository = await server.localStore.findOrCreate('key', CLAIM, PACE)
        await saveDirectory(repository, data, tags, { ...PACE, distrustsTimes: false })
        const record = await changeRecord(server, volume, () => ({
          backup: { ...saved, pausedMs: 0, misfit: null },
        }))
        await copyOffSite(server, { ...volume, record }, [], { ...PACE, report: () => undefined })
        const place = `s3://backups/${prefix}`
        const [copied] = (await readInventory(server.api)).volumes
        expect(copied?.record?.copies[1]).toMatchObject({ place, fault: null, damage: null })

        const recovering = newServer(address)
        const index = { key: 'key', claims: [{ claim: CLAIM, cluster: 'first' }] }
        expect(await previewVolumes(recovering, index, PACE.signal)).toMatchObject([
          { backup: { at, place }, doubts: [] },
        ])
        expect(await recovering.offSiteStores[0]?.claims('key')).toContain(CLAIM)
      })
    })
  })
}
