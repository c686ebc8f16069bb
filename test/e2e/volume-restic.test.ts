/** Tests how muster handles the real restic's locks, cache and errors. */
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { PACE } from '../../lab/volumes/rig.ts'
import { bucketStore, directoryStore } from '../../src/features/volumes/backup-server/stores.ts'
import { getFile } from '../../src/features/volumes/get-file.ts'
import {
  checkRepository,
  DamagedRepository,
  forgetAndPrune,
  listSnapshots,
  saveDirectory,
} from '../../src/features/volumes/restic.ts'
import { testDirectory } from '../directories.ts'
import { idleServer } from '../features/volumes/idle-server.ts'
import { bucketWith } from '../features/volumes/served-repository.ts'

const CLAIM = 'shop/till'
const repositoryIn = (root: string) =>
  directoryStore('server', root, () => 'server').findOrCreate('key', CLAIM, PACE)

/** Kills a restic that holds a lock, gives its PID to another process as a reboot might, and prunes. */
const PRUNE_AFTER_POWER_CUT = `
echo 1000 >/proc/sys/kernel/ns_last_pid
mkfifo "$1/input"
restic --no-cache --quiet backup --stdin <>"$1/input" & holder=$!
until ls "$RESTIC_REPOSITORY/locks" | grep -qx '[0-9a-f]*'; do kill -0 $holder; sleep 0.1; done
kill -KILL $holder; wait $holder || :
echo $((holder - 1)) >/proc/sys/kernel/ns_last_pid
sleep 600 & [ $! = $holder ]
"$0" -e "
  const { forgetAndPrune } = await import('./src/features/volumes/restic.ts')
  const { RESTIC_REPOSITORY: address, RESTIC_PASSWORD: password } = process.env
  await forgetAndPrune({ address, password }, [], 'full', { signal: new AbortController().signal, isUrgent: true })"
kill $holder; wait $holder || kill -l $?`

it('muster removes the repository lock of a killed restic process without signalling an unrelated process that now has the same PID', async () => {
  const root = testDirectory()
  const { address, password } = await repositoryIn(root)
  const { stdout } = await execa(
    'unshare',
    ['--pid', '--kill-child', '--mount-proc', 'sh', '-ec', PRUNE_AFTER_POWER_CUT, process.execPath, root],
    { env: { RESTIC_REPOSITORY: address, RESTIC_PASSWORD: password } },
  )
  expect(stdout).toBe('TERM')
})

it('muster does not prune a repository while a running restic has locked it', async () => {
  const repository = await repositoryIn(testDirectory())
  const env = { RESTIC_REPOSITORY: repository.address, RESTIC_PASSWORD: repository.password }
  const backup = execa('restic', ['--no-cache', 'backup', '--stdin'], { env, reject: false })
  onTestFinished(() => void backup.kill())
  const locks = () =>
    readdirSync(join(repository.address, 'locks')).filter((name) => /^[0-9a-f]+$/.test(name))
  await expect.poll(locks, { timeout: 60_000 }).toHaveLength(1)

  await expect(forgetAndPrune(repository, [], 'full', PACE)).rejects.toThrow('already locked')
})

it('`volume get` refuses a path that is missing or is a symlink, and a time before the first backup', async () => {
  const [root, volume] = [testDirectory(), testDirectory()]
  await execa('ln', ['-s', 'books', 'link'], { cwd: volume })
  const repository = await repositoryIn(root)
  const tags = {
    at: 1_000,
    kind: 'consistent',
    bytes: 1,
    machine: 'a',
    volume: 'pvc-1',
    cluster: 'ours',
  } as const
  await saveDirectory(repository, volume, tags, { ...PACE, distrustsTimes: false })

  const { server, state } = idleServer()
  const backups = (await listSnapshots(repository, PACE)).map(
    (snapshot) => ({ ...snapshot, server: 'a', store: 'server', place: 'a' }) as const,
  )
  state.found = { backups, silent: [] }
  state.view = { ...state.view, now: 2_000 }
  Object.assign(server, {
    key: async () => 'key',
    localStore: directoryStore('server', root, () => 'a'),
    offSiteStores: [],
  })
  const volumes = { withServer: (use: (given: typeof server) => unknown) => use(server) }
  const get = (path: string, at: number | null = null) =>
    getFile(volumes as never, null as never, { claim: CLAIM, path, at, live: false }, PACE.signal).next()

  await expect(get('link')).rejects.toThrow('link is a symlink')
  await expect(get('books')).rejects.toThrow('does not contain books')
  await expect(get('link', 0)).rejects.toThrow('is that old')
})

it('verifying a volume backup of 300 directories takes fewer than 50 S3 requests', async () => {
  const [root, volume] = [testDirectory(), testDirectory()]
  await execa('sh', ['-ec', 'mkdir $(seq 300); for n in *; do echo $n >$n/file; done'], { cwd: volume })
  const tags = { at: 1_000, kind: 'live', bytes: 1, machine: 'a', volume: 'pvc-1', cluster: 'ours' } as const
  await saveDirectory(await repositoryIn(root), volume, tags, { ...PACE, distrustsTimes: false })
  const { bucket, s3 } = await bucketWith(root)
  const repository = (await bucketStore({ ...s3, ...PACE }).find('key', CLAIM)) ?? expect.fail()
  await checkRepository(repository, 5, PACE)
  expect(bucket.requests.length).toBeLessThan(50)

  for (const [key, { bytes }] of bucket.objects) if (key.includes('/snapshots/')) bytes.fill(0)
  await expect(checkRepository(repository, 5, PACE)).rejects.toThrow(DamagedRepository)
  await once(bucket.server.close(), 'close')
  await expect(checkRepository(repository, 5, PACE)).rejects.toMatchObject({ name: 'ToolError' })
})
