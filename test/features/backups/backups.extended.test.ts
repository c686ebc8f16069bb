import { createHash } from 'node:crypto'
import {
  appendFileSync,
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import { encodeToken } from '../../../src/core/base/token.ts'
import {
  defaultKubernetesSettings,
  type Manifest,
  withManifests,
} from '../../../src/core/kubernetes/settings.ts'
import type { BackupError } from '../../../src/features/backups/backup-errors.ts'
import { isEncryptedWith } from '../../../src/features/backups/backup-file.ts'
import { backupProblems } from '../../../src/features/backups/backup-problems.ts'
import { type BackupSettings, type Backups, startBackups } from '../../../src/features/backups/backups.ts'
import { EarlierTokens } from '../../../src/features/backups/earlier-tokens.ts'
import { prepareRestore } from '../../../src/features/backups/prepare-restore.ts'
import type { BackupCluster, BackupOptions } from '../../../src/features/backups/types.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { resizeDisk, smallDisk } from '../../host/os/small-disk.ts'
import { backupIn, GENESIS, SECRETS, snapshotIn, token } from './fixtures.ts'

const SELF = { id: nodeId('12D3KooWAlpha'), name: 'rack-1', alive: true }

const REQUIRED = { rollout: 'muster-1-abc', isRequired: true }

interface TestServer {
  readonly directory: string
  readonly backups: Backups
  /** The opened backups that the distribution has verified. */
  readonly checked: string[]
  /** The contents that were added to the content store. */
  readonly adopted: string[]
}

const sumOf = (text: string): string => createHash('sha256').update(text).digest('hex')
const shopOf = (text: string): Manifest[] => [{ name: 'shop', url: null, sha256: sumOf(text) }]

/** Creates the only server of a cluster. All of its snapshots have the same content. */
function setUp(
  changes: Partial<BackupSettings> = {},
  kind: 'etcd' | 'k3s' = 'k3s',
  directory = testDirectory(),
  {
    isNew = false,
    isOwnDatastore = true,
    shop = 'the shop',
    id = GENESIS,
    images = [] as string[],
    clock = SYSTEM_CLOCK,
    cluster = {} as Partial<BackupCluster>,
    options = {} as Partial<BackupOptions>,
    afterSnapshot = (): void => undefined,
  } = {},
): TestServer {
  const snapshot = snapshotIn(directory)
  const checked: string[] = []
  const adopted: string[] = []
  const withheld = new Set<string>()
  writeFileSync(join(directory, 'shop.yaml'), shop)
  const settings = {
    ...CLUSTER,
    distribution: kind,
    k3s: kind === 'etcd' ? null : withManifests(defaultKubernetesSettings(), shopOf(shop)),
  }
  const backups = startBackups({
    directory: join(directory, 'backups'),
    settings: {
      schedule: null,
      usesDefault: false,
      isDrill: false,
      keep: 2,
      folder: null,
      ...changes,
    },
    bucket: () => changes.s3 ?? null,
    origin: { caFile: null, env: {} },
    distribution: {
      save: async (into) => {
        copyFileSync(snapshot, join(into, 'taken'))
        afterSnapshot()
        return { path: join(into, 'taken'), secrets: SECRETS, version: null, status: null }
      },
      checkBackup: async ({ path }) => void checked.push(path),
    },
    content: {
      find: async (sha256) => (sha256 === sumOf(shop) ? join(directory, 'shop.yaml') : null),
      ensure: async ({ sha256 }) =>
        putFile(join(directory, sha256), images.find((text) => sumOf(text) === sha256) ?? ''),
      hideFromAgents: (sha256) => void withheld.add(sha256),
      adoptLocal: async (path) => {
        const text = readFileSync(path, 'utf8')
        if (!text.startsWith('image:')) expect(withheld, 'agents must never get it').toContain(sumOf(text))
        adopted.push(text)
        return { sha256: sumOf(text), size: text.length, url: null, name: 'shop' }
      },
    },
    bytesPerSecond: null,
    clock,
    isNew,
    cluster: () => ({
      id,
      network: 'shop-12',
      kind,
      self: SELF,
      setup: {
        settings,
        configured: settings,
        archives: images.map((text) => ({
          app: 'shop',
          sha256: sumOf(text),
          size: 1,
          images: [text],
          architectures: ['amd64'],
        })),
      },
      lastRestore: null,
      isReady: true,
      isRestoring: false,
      isTokenRotated: false,
      hasManagedDatastore: isOwnDatastore,
      isBootstrapMember: true,
      servers: [SELF],
      ...cluster,
    }),
    tokens: () => [token()],
    log: () => undefined,
    count: () => undefined,
    ...options,
  })
  onTestFinished(() => backups.stop())
  return { directory, backups, checked, adopted }
}

const namesOf = async (backups: Backups): Promise<string[]> =>
  (await backups.list()).backups.map(({ about }) => about.name)

it('a backup that fails on a full disk says to repeat the command, which then works', {
  tags: ['root'],
}, async () => {
  const { backups, directory } = setUp({}, 'k3s', smallDisk(512))
  resizeDisk(directory, 48)

  await expect(backups.save('before-work')).rejects.toMatchObject({
    hint: expect.stringMatching(/^free some space .*, then repeat any command that failed$/),
  })

  resizeDisk(directory, 512)
  await backups.save('before-work')
  expect(await namesOf(backups)).toEqual(['before-work'])
})

describe('a server’s datastore backups', () => {
  it('are pruned to the configured number, oldest first', async () => {
    const { backups, checked } = setUp()
    for (const name of ['a', 'b', 'c']) await backups.save(name)
    expect(await namesOf(backups)).toEqual(['c', 'b'])
    const opened = await backups.open('b', null)
    expect(opened.about.name).toBe('b')
    expect(checked).toHaveLength(1)
    expect(existsSync(checked[0] ?? '')).toBe(true)
    await expect(backups.open('a', null)).rejects.toThrow(/no backup is called a/)
    await expect(backups.open('/nowhere/a.backup', null)).rejects.toThrow(/there is no file/)
    await expect(backups.open('s3://backups/a', null)).rejects.toThrow(/no bucket/)
  })

  it('cannot be saved under an invalid name or under the name of an existing backup', async () => {
    const { backups } = setUp()
    await backups.save('first')
    await expect(backups.save('first')).rejects.toThrow(/already a backup called first/)
    for (const name of ['../first', 'First', '.first', 'a b', ''])
      await expect(backups.save(name)).rejects.toThrow(/not a valid name/)
    await expect(backups.save('a'.repeat(200))).rejects.toThrow(/up to 96 characters, but this one has 200/)
  })

  it('get different generated names if they are saved within one second', async () => {
    const clock = { ...SYSTEM_CLOCK, now: () => Date.parse('2026-01-02T03:04:05Z') }
    const { backups } = setUp({ keep: 9 }, 'k3s', testDirectory(), { clock })
    const saved = [
      await backups.save(null),
      await backups.beforeShutdown(),
      await backups.beforeShutdown(),
      await backups.afterAppChange(),
      await backups.afterAppChange(),
    ]
    expect(new Set(saved.map(({ about }) => about.name)).size).toBe(5)
  })

  it('are rejected by a cluster whose distribution is etcd if they were made with k3s', async () => {
    const { backups, directory } = setUp()
    await backups.save('first')
    const other = setUp({}, 'etcd')
    const path = join(directory, 'backups/first.backup')
    await expect(other.backups.open(path, null)).rejects.toThrow(
      /is a backup of k3s, but this cluster runs etcd/,
    )
  })

  it('are fetched from another location if the local copy is damaged', async () => {
    const folder = testDirectory()
    const { backups, directory, checked } = setUp({ folder })
    await backups.save('first')
    const path = join(directory, 'backups/first.backup')
    const bytes = readFileSync(path)
    bytes.writeUInt8(bytes.readUInt8(5_000) ^ 1, 5_000)
    writeFileSync(path, bytes)
    await backups.open('first', null)
    expect(checked).toHaveLength(1)
  })

  it('are copied to a previously missing off-site folder once that folder exists, even after a daemon restart', async () => {
    const folder = join(testDirectory(), 'usb')
    const first = setUp({ folder })
    const { places, missing } = await first.backups.save('first')
    expect(places).toMatchObject([{ name: 'rack-1' }])
    expect(missing).toMatchObject([{ name: folder, why: expect.stringContaining('cannot be read') }])
    await first.backups.stop()
    const again = setUp({ folder }, 'k3s', first.directory)
    await eventually(() =>
      expect(again.backups.problems()).toMatchObject([{ code: `backup.not-copied.${folder}` }]),
    )
    await again.backups.stop()
    mkdirSync(folder)
    setUp({ folder }, 'k3s', first.directory)
    await eventually(() => expect(existsSync(join(folder, 'first.backup.verified'))).toBe(true))
  })

  it('cannot be restored if the decrypted temporary copy is deleted before the restore starts', async () => {
    const { backups, directory } = setUp()
    await backups.save('first')
    const { id } = await backups.open('first', null)
    const command = { verb: 'restore', node: SELF.id, backup: id } as const
    const here = { self: SELF, manifests: shopOf('the shop'), isSigned: false }
    expect(await prepareRestore(command, here, backups)).toEqual(command)
    expect(await prepareRestore({ ...command, node: 'another' }, here, backups)).toMatchObject({ ok: false })
    rmSync(join(directory, 'backups/open'), { recursive: true })
    expect(await prepareRestore(command, here, backups)).toMatchObject({ ok: false })
  })

  it('include the app manifests, and a restore into another cluster replaces that cluster’s manifests by default', async () => {
    const old = setUp({}, 'k3s', testDirectory(), { shop: 'version two' })
    await old.backups.save('last')
    const { backups, adopted } = setUp({}, 'k3s', testDirectory(), { shop: 'version one' })
    const { id, takeover } = await backups.open(join(old.directory, 'backups/last.backup'), null)
    const [one, two] = [shopOf('version one'), shopOf('version two')]
    expect(takeover).toEqual({ manifests: two, present: one, isKnown: true, remarks: [] })
    const command = { verb: 'restore', node: SELF.id, backup: id } as const
    const here = { self: SELF, manifests: one, isSigned: false }
    expect(await prepareRestore(command, here, backups)).toEqual({ ...command, manifests: two })
    expect(adopted).toEqual(['version two'])
    // The daemon cannot add manifests to a signed command.
    expect(await prepareRestore(command, { ...here, isSigned: true }, backups)).toMatchObject({ ok: false })
    // Keeping the current manifests yields a command that older releases can parse.
    expect(await prepareRestore({ ...command, manifests: one }, here, backups)).toEqual(command)
  })

  it('are restored with an empty list of app manifests if they were made by an older muster release that did not save manifests', async () => {
    const { backups } = setUp()
    const { id } = await backups.open(
      join(import.meta.dirname, '../../fixtures/backups/3613af61.backup'),
      null,
    )
    const command = { verb: 'restore', node: SELF.id, backup: id } as const
    const here = { self: SELF, manifests: shopOf('the shop'), isSigned: false }
    expect(await prepareRestore(command, here, backups)).toEqual({ ...command, manifests: [] })
  })

  it('include only one pre-rollout backup if the same rollout requests a backup twice', async () => {
    const { backups } = setUp()
    await backups.beforeChange(REQUIRED)
    await backups.beforeChange(REQUIRED)
    const names = await namesOf(backups)
    expect(names).toEqual([expect.stringMatching(/^before-change-\d{8}-\d{6}-[0-9a-f]{6}$/)])
    expect((await backups.open(names[0] ?? '', null)).takeover?.isKnown).toBe(true)
  })

  it('are made on schedule even if the clock was a day ahead when the daemon started', async () => {
    const folder = join(testDirectory(), 'usb')
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 86_400_000 })
    const { backups } = setUp({ schedule: { everyMs: 60_000, atMs: 0 }, folder })
    vi.useRealTimers()
    const problem = { code: `backup.not-copied.${folder}` }
    await eventually(() => expect(backups.problems()).toMatchObject([problem]))
    const [made] = (await backups.list()).backups
    expect(made?.about).toMatchObject({
      name: expect.stringMatching(/^shop-12-\d{8}-\d{6}-[0-9a-f]{6}$/),
      isScheduled: true,
    })
    expect((await backups.list()).silent).toMatchObject([{ name: folder }])
    mkdirSync(folder)
    const saved = await backups.save('by-hand')
    expect(saved.places.map(({ name }) => name)).toEqual(['rack-1', folder])
    await eventually(() => expect(backups.problems()).toEqual([]))
    rmSync(folder, { recursive: true })
  })
})

it('scheduled datastore backups are on by default only in a new cluster; a cluster formed by an older release makes none and reports backup.unscheduled', async () => {
  const defaultSchedule = { usesDefault: true }
  const newCluster = setUp(defaultSchedule, 'k3s', testDirectory(), { isNew: true }).backups
  const older = setUp(defaultSchedule).backups
  const others = [
    // The datastore is external, or the configuration says `every: 0s`.
    setUp(defaultSchedule, 'k3s', testDirectory(), { isNew: true, isOwnDatastore: false }).backups,
    setUp({}, 'k3s', testDirectory(), { isNew: true }).backups,
  ]
  await eventually(async () => expect((await newCluster.list()).backups).toHaveLength(1))
  expect((await newCluster.list()).backups[0]?.about.isScheduled).toBe(true)
  await eventually(() => expect(older.problems()).toMatchObject([{ code: 'backup.unscheduled' }]))
  for (const backups of others) {
    await eventually(() => expect(backups.newest()).toEqual({ at: null }))
    expect(backups.problems()).toEqual([])
  }
  for (const backups of [older, ...others]) expect((await backups.list()).backups).toEqual([])
  expect(newCluster.problems()).toEqual([])
})

describe('a server’s status', () => {
  it('reports backup.too-old if a datastore backup is overdue, with the newest backup’s age and the reason why backups fail', () => {
    expect(backupProblems(null, 'the disk is full', new Map())).toEqual([])
    const [late] = backupProblems(26 * 3_600_000, 'the disk is full', new Map())
    expect(late).toMatchObject({ code: 'backup.too-old', message: expect.stringContaining('26 h old') })
    expect(late?.message).toContain('the disk is full')
    const [none] = backupProblems(Number.POSITIVE_INFINITY, null, new Map())
    expect(none?.message).toContain('there is no backup of the datastore')
  })
})

describe('backups of uploaded container images', () => {
  const OTHER = digest('cd'.repeat(32))
  const storedIn = (folder: string) =>
    globSync(`${folder}/images/*/*.backup`)
      .sort()
      .map((path) => readFileSync(path, 'latin1'))

  async function savedWithImage() {
    const [folder, images] = [testDirectory(), ['image:1']]
    const { backups } = setUp({ folder }, 'k3s', testDirectory(), { images })
    expect((await backups.save('a')).missing).toEqual([])
    return { folder, images, backups }
  }

  it('are stored once per image, and are deleted when no datastore backup refers to the image', async () => {
    const { folder, images, backups } = await savedWithImage()
    const stored = storedIn(folder)
    await backups.save('b')
    expect(storedIn(folder)).toEqual([stored[0]])
    images[0] = 'image:2'
    await backups.save('c')
    expect(storedIn(folder)).toHaveLength(2)
    await backups.save('d')
    expect(storedIn(folder)).toHaveLength(1)
    expect(storedIn(folder)).not.toEqual(stored)
  })

  it('are required for an off-site copy of a datastore backup to count as complete', async () => {
    const folder = testDirectory()
    const { backups } = setUp({ folder }, 'k3s', testDirectory(), { images: ['image:1'] })
    writeFileSync(join(folder, 'images'), 'a file in place of the directory')
    const { id, places } = await backups.save('a')
    expect(places.map(({ name }) => name)).toContain(folder)
    expect(await backups.completeCopies(id)).toEqual([SELF.name])
    rmSync(join(folder, 'images'))
    expect(await backups.completeCopies((await backups.save('b')).id)).toEqual([SELF.name, folder])
  })

  it('are not deleted when a second cluster that shares the backup folder prunes its own backups', async () => {
    const { folder } = await savedWithImage()
    const { backups, adopted } = setUp({ folder }, 'k3s', testDirectory(), { id: OTHER })
    for (const name of ['x', 'y', 'z']) await backups.save(name)
    expect((await backups.open('a', null)).takeover?.remarks).toEqual([
      expect.stringContaining('images of shop'),
    ])
    expect(adopted).toEqual([])
    expect((await backups.openWithImages('a', null)).lostImages).toEqual([])
    expect(adopted).toEqual(['image:1'])
  })

  it('are reported as lost during disaster recovery if their files are damaged', async () => {
    const { folder } = await savedWithImage()
    const open = () => setUp().backups.openWithImages(join(folder, 'a.backup'), null)
    expect((await open()).lostImages).toEqual([])
    for (const path of globSync(`${folder}/images/*/*.backup`)) writeFileSync(path, 'x', { flag: 'a' })
    expect((await open()).lostImages).toMatchObject([
      { name: 'image:1', why: expect.stringContaining('damaged') },
    ])
  })

  it('are taken from the backup folder if they are not next to the backup file', async () => {
    const { folder } = await savedWithImage()
    const file = putFile(join(testDirectory(), 'a.backup'), readFileSync(join(folder, 'a.backup')))
    expect((await setUp().backups.openWithImages(file, null)).lostImages).toMatchObject([
      { why: expect.stringContaining('has no copy of the image') },
    ])

    const { backups, adopted, directory } = setUp({ folder })
    expect((await backups.openWithImages(file, null)).lostImages).toEqual([])
    expect([adopted, existsSync(join(directory, 'backups/image-work'))]).toEqual([['image:1'], false])
  })

  it('are reported as lost if the server had a damaged image when it made the backup', async () => {
    const folder = testDirectory()
    const damaged = putFile(join(testDirectory(), 'image'), 'image:damaged')
    const content = { find: async () => null, ensure: async () => damaged } as never
    await setUp({ folder }, 'k3s', testDirectory(), {
      images: ['image:1'],
      options: { content },
    }).backups.save('a')
    expect((await setUp({ folder }).backups.openWithImages('a', null)).lostImages).toMatchObject([
      { why: expect.stringContaining('wrong checksum') },
    ])
  })

  it('is not copied to a backup folder that a reboot would erase', async () => {
    const folder = mkdtempSync('/dev/shm/muster-backups-')
    onTestFinished(() => rmSync(folder, { recursive: true }))
    const { backups } = setUp({ folder, refusesVolatileFolder: true }, 'k3s', testDirectory(), {
      images: ['image: one'],
    })
    const { missing } = await backups.save('a')
    expect(missing).toMatchObject([{ why: expect.stringContaining('does not survive a reboot') }])
    expect(globSync(`${folder}/*`)).toEqual([])
  })

  it('can be restored in a disaster recovery drill without any write to the backup folder', async () => {
    const { folder, images } = await savedWithImage()
    const before = globSync(`${folder}/**`)
    const { backups, adopted } = setUp({ folder, isDrill: true }, 'k3s', testDirectory(), {
      id: OTHER,
      images,
    })
    await backups.openWithImages('a', null)
    await backups.save('trial')
    expect([adopted, globSync(`${folder}/**`)]).toEqual([images, before])
  })
})

it.each(['3613af61', 'with-settings', 'level-16'])(
  'disaster recovery can open the fixture %s.backup, a datastore backup made by an earlier muster release',
  async (name) => {
    const { backups, checked } = setUp()
    const path = join(import.meta.dirname, `../../fixtures/backups/${name}.backup`)
    expect(await backups.openWithImages(path, null)).toMatchObject({ setup: null, lostImages: [] })
    expect(checked).toHaveLength(1)
  },
)

const filesIn = ({ directory }: TestServer): string[] => readdirSync(join(directory, 'backups')).sort()

function failSnapshot(): void {
  throw new Error('etcd is down')
}

describe('a failed datastore backup', () => {
  it('leaves no unencrypted snapshot, and deletes no earlier backup', async () => {
    const afterSnapshot = vi.fn()
    const server = setUp({ keep: 1 }, 'k3s', testDirectory(), { afterSnapshot })
    await server.backups.save('first')
    const before = filesIn(server)

    afterSnapshot.mockImplementationOnce(failSnapshot)
    await expect(server.backups.save('second')).rejects.toThrow('etcd is down')
    expect(filesIn(server)).toEqual(before)
  })

  it('stops a rollout only if it is required, and is repeated at the rollout’s next request', async () => {
    const afterSnapshot = vi.fn().mockImplementationOnce(failSnapshot).mockImplementationOnce(failSnapshot)
    const { backups } = setUp({}, 'k3s', testDirectory(), { afterSnapshot })
    await backups.beforeChange({ ...REQUIRED, isRequired: false })
    await expect(backups.beforeChange(REQUIRED)).rejects.toThrow('etcd is down')
    expect(await namesOf(backups)).toEqual([])
    await backups.beforeChange(REQUIRED)
    expect(await namesOf(backups)).toHaveLength(1)
  })

  it('is not kept if its checksum is right, but it does not open', async () => {
    const secrets = { 'server-password': 'x'.repeat(100_000) }
    const save = async (into: string) => ({ path: snapshotIn(into), secrets, version: null, status: null })
    const options = { distribution: { save, checkBackup: async () => undefined } }
    const { backups } = setUp({}, 'k3s', testDirectory(), { options })
    await expect(backups.beforeChange(REQUIRED)).rejects.toThrow('is damaged')
    await expect(backups.beforeRotation()).rejects.toThrow('is damaged')
    expect(await namesOf(backups)).toEqual([])
  })
})

it('a restarted server reuses the backup of its rollout, unless that backup no longer opens', async () => {
  const { backups, directory } = setUp()
  await backups.beforeChange(REQUIRED)
  const [name] = await namesOf(backups)
  await backups.stop()

  const restart = () =>
    setUp({}, 'k3s', directory, { afterSnapshot: () => expect.fail('etcd is down') }).backups
  await restart().beforeChange(REQUIRED)
  await expect(restart().beforeChange({ ...REQUIRED, rollout: 'muster-2-abc' })).rejects.toThrow(
    'etcd is down',
  )
  appendFileSync(join(directory, 'backups', `${name}.backup`), 'x')
  await expect(restart().beforeChange(REQUIRED)).rejects.toThrow('etcd is down')
})

describe('after a token rotation', () => {
  /** Creates a server whose configuration has the first token. `rotate` switches to the token with that seed. */
  function rotatingServer(settings: Partial<BackupSettings> = {}, afterSnapshot = (): void => undefined) {
    const cluster = { isTokenRotated: false }
    let newest = token()
    const options: Partial<BackupOptions> = {
      tokens: () => [newest, token()],
      clock: { ...SYSTEM_CLOCK, monotonic: () => 100 * SYSTEM_CLOCK.monotonic() },
    }
    const server = setUp(settings, 'k3s', testDirectory(), { cluster, options, afterSnapshot })
    const rotate = (seed: number): void => {
      newest = token(seed)
      cluster.isTokenRotated = true
    }
    return { ...server, rotate }
  }

  it('the new token opens a backup in every location, and nothing new is stored with the old token', async () => {
    const folder = testDirectory()
    const { backups, rotate } = rotatingServer({ folder })
    const saveAndReport = await backups.beforeRotation()
    rotate(2)
    expect(await saveAndReport()).toBe(`The new token opens a backup on rack-1, ${folder}`)
    expect((await backups.list()).backups.map(({ about }) => isEncryptedWith(token(2), about))).toEqual([
      true,
    ])
  })

  it('the answer names an off-site location that is down', async () => {
    const folder = join(testDirectory(), 'unplugged')
    const { backups, rotate } = rotatingServer({ folder })
    const saveAndReport = await backups.beforeRotation()
    rotate(2)
    expect(await saveAndReport()).toContain(`on rack-1, but not yet on ${folder}`)
  })

  it('that another machine has requested, a server reports that its backup fails, and makes it when it can', async () => {
    const afterSnapshot = vi.fn<() => void>(() => expect.fail('etcd is down'))
    const { backups, rotate } = rotatingServer({}, afterSnapshot)
    rotate(2)
    const codes = () => backups.problems().map(({ code }) => code)
    await expect.poll(codes, { timeout: 20_000 }).toEqual(['backup.token-rotated'])

    afterSnapshot.mockImplementation(() => undefined)
    await backups.save('manual')
    await expect.poll(codes, { timeout: 20_000 }).toEqual([])
  }, 50_000)

  it('a server opens the backups of all earlier tokens, although its configuration has only the newest', async () => {
    const { backups, directory, rotate } = rotatingServer({ keep: 8 })
    for (const seed of [2, 3]) {
      await backups.save(`before-${seed}`)
      const saveAndReport = await backups.beforeRotation()
      rotate(seed)
      await saveAndReport()
    }
    await backups.stop()

    const restarted = setUp({}, 'k3s', directory, { options: { tokens: () => [token(3)] } }).backups
    for (const name of ['before-2', 'before-3'])
      expect((await restarted.open(name, null)).about.name).toBe(name)
    expect(statSync(join(directory, 'backups/tokens.json')).mode & 0o777).toBe(0o600)
  })

  it('a server reads the earlier tokens in the format in which they were first stored', () => {
    const stored = new EarlierTokens(join(import.meta.dirname, '../../fixtures/backups'))
    expect(stored.list().map(encodeToken)).toEqual([token(2), token()].map(encodeToken))
  })
})

it('two backups that share a name are restored by their IDs, which the refusal of the name lists', async () => {
  const folder = testDirectory()
  const other = await backupIn(testDirectory(), 'same')
  const { backups } = setUp({ folder })
  const own = await backups.save('same')
  copyFileSync(other.path, join(folder, 'same.backup'))

  const error = await backups.open('same', null).catch((failure: BackupError) => failure)
  for (const { id } of [own, other]) {
    expect(error).toMatchObject({ hint: expect.stringContaining(id.slice(0, 12)) })
    expect((await backups.open(id.slice(0, 12), null)).id).toBe(id)
  }
})

it('a backup whose name needed a suffix is restored by the name that the user chose', async () => {
  const servers = [SELF, { id: nodeId('12D3KooWBeta'), name: 'rack-2', alive: false }]
  const { backups } = setUp({}, 'k3s', testDirectory(), { cluster: { servers } })
  const { id, about } = await backups.save('nightly')
  expect(about.name).toMatch(/^nightly-/)
  expect((await backups.open('nightly', null)).id).toBe(id)
})

it('of two simultaneous backups with the same name, the second does not overwrite the first', async () => {
  const { backups } = setUp()
  const results = await Promise.allSettled([backups.save('same'), backups.save('same')])
  const saved = results.flatMap((result) => (result.status === 'fulfilled' ? result.value.id : []))
  expect(saved).toHaveLength(1)
  expect((await backups.open('same', null)).id).toBe(saved[0])
})

it('a datastore backup is saved without its list of volumes if Kubernetes cannot list them', async () => {
  const volumeIndex = () => Promise.reject(new Error('connection refused'))
  const { backups } = setUp({}, 'k3s', testDirectory(), { options: { volumeIndex } })
  await backups.save('first')
  expect(await backups.openWithImages('first', null)).toMatchObject({ volumes: undefined })
})

it('a starting daemon deletes the partial backup files of an earlier run, and no backup', async () => {
  const first = setUp()
  await first.backups.save('monday.part')
  await first.backups.stop()
  const before = filesIn(first)
  for (const name of ['next.backup.part', 'monday.part.backup.back'])
    putFile(join(first.directory, 'backups', name), '')

  const again = setUp({}, 'k3s', first.directory)
  await eventually(() => expect(filesIn(again)).toEqual(before))
})

describe('a restore is refused', () => {
  it('and leaves no download if every copy of the backup is damaged', async () => {
    const folder = testDirectory()
    const server = setUp({ folder })
    await server.backups.save('first')
    const before = filesIn(server)
    for (const place of [folder, join(server.directory, 'backups')])
      writeFileSync(join(place, 'first.backup'), 'x', { flag: 'a' })

    await expect(server.backups.open('first', null)).rejects.toThrow('from any of its storage locations')
    expect(filesIn(server)).toEqual(before)
  })

  it.for([
    ['on an agent', { cluster: { servers: [] } }, 'is not a server'],
    [
      'without the backup’s token',
      { options: { tokens: () => [token(2)] as const } },
      'a token that this machine',
    ],
  ] as const)('before anything is decrypted %s', async ([, circumstances, message]) => {
    const { backups, directory } = setUp()
    await backups.save('first')
    const other = setUp({}, 'k3s', testDirectory(), circumstances)
    await expect(other.backups.open(join(directory, 'backups/first.backup'), null)).rejects.toThrow(message)
    expect(existsSync(join(other.directory, 'backups/open'))).toBe(false)
  })

  it.for([
    ['the list of its manifests is missing', 'manifests.json', rmSync],
    [
      'one of its manifests is damaged',
      sumOf('the shop'),
      (path: string) => writeFileSync(path, 'image:other'),
    ],
  ] as const)('if the backup is unpacked, but %s', async ([, file, damage]) => {
    const { backups, directory } = setUp()
    await backups.save('first')
    const { id } = await backups.open('first', null)
    damage(join(directory, 'backups/open', id, file))
    const here = { self: SELF, manifests: [], isSigned: false }
    expect(await prepareRestore({ verb: 'restore', node: SELF.id, backup: id }, here, backups)).toMatchObject(
      { ok: false },
    )
  })
})

/** Starts a machine that has two decrypted backups: `stale` from two hours ago, and `fresh`. */
function withDecrypted(cluster: Partial<BackupCluster>) {
  const directory = testDirectory()
  const open = join(directory, 'backups/open')
  for (const name of ['fresh', 'stale']) putFile(join(open, name, 'secrets.json'), '{}')
  const then = new Date(Date.now() - 2 * 3_600_000)
  utimesSync(join(open, 'stale'), then, then)
  return { ...setUp({}, 'k3s', directory, { cluster }), decrypted: () => readdirSync(open).sort() }
}

it('a decrypted backup is deleted after an hour, even by a server that was demoted since, but not during a restore', async () => {
  const server = withDecrypted({})
  const demoted = withDecrypted({ servers: [] })
  const restoring = withDecrypted({ isRestoring: true })

  await eventually(() => expect([server.decrypted(), demoted.decrypted()]).toEqual([['fresh'], ['fresh']]))
  await eventually(() => expect(restoring.backups.newest()).not.toBeNull())
  expect(restoring.decrypted()).toEqual(['fresh', 'stale'])
})

it('a drill refuses a backup whose kube-vip would take an address in this machine’s network', {
  tags: ['iproute2'],
}, async () => {
  const kubevip = {
    eip: '127.0.0.1',
    interface: null,
    mode: 'manifest',
    version: 'v1',
    image: 'kube-vip',
  } as const
  const k3s = { ...defaultKubernetesSettings(), kubevip }
  const settings = { ...CLUSTER, distribution: 'k3s', k3s } as const
  const live = setUp({}, 'k3s', testDirectory(), {
    cluster: { setup: { settings, configured: settings, archives: [] } },
  })
  await live.backups.save('first')

  const drill = setUp({ isDrill: true }).backups
  await expect(drill.openWithImages(join(live.directory, 'backups/first.backup'), null)).rejects.toThrow(
    'would take the address 127.0.0.1',
  )
})
