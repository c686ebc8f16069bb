/** Tests the local part of volume backups with the real restic, file system and cgroup freezer. */
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { describe, expect, it } from 'vitest'
import { createRig, PACE, type Rig, SERVE_OPTIONS } from '../../lab/volumes/rig.ts'
import { SQLITE_CHECK, sqliteOf, sqliteWriter } from '../../lab/volumes/sqlite.ts'
import { serveRepository } from '../../src/features/volumes/backup-server/rest-server.ts'
import { findWritingProcesses } from '../../src/features/volumes/machine/writers.ts'
import { forgetAndPrune, listSnapshots } from '../../src/features/volumes/restic.ts'
import { cgroupRoot } from '../../src/host/base/cgroups.ts'
import { parseMountInfo } from '../../src/host/base/files/mounts.ts'

const soon = { timeout: 120_000, interval: 100 }
const started = (rig: Rig) =>
  expect.poll(() => findWritingProcesses(rig.path, rig.cgroups), soon).toHaveLength(1)
const DESCRIBE = `{ find . -printf '%p %y %m %U %G %l\\n' -type f -printf '%p %n %T@\\n' -exec md5sum {} +; } | sort | cat -v`

describe('a volume backup', () => {
  it.each(['ext4', 'btrfs'])(
    'on %s captures all file changes since the previous backup, including owners, modes and links',
    async (type) => {
      await using rig = await createRig({ type })
      await rig.sh(
        `chown 70:71 .; chmod 2750 .; mkdir -p a/b gone was-dir; echo 1 | tee a/b/same gone/x was-file quiet linked ./-rf $'caf\\xe9\\nx'
      ln linked a/link; ln -s ${rig.scratch}/run was-link; mkfifo pipe; head -c 9M /dev/urandom > a/large`,
        rig.path,
      )
      await rig.save()
      const ofMirror = () => rig.sh('stat -c "%i %z" disk/.muster/till/mirror/of/till/a/b/same')
      const unchanged = await ofMirror()
      await rig.sh(
        `rm -r gone was-*; mkdir was-file was-link; echo 2 | tee was-dir was-link/x linked ./-rf $'caf\\xe9\\nx'; chmod 700 a
      touch -r quiet ../time; echo 2 > quiet; touch -r ../time quiet
      echo 2 | dd of=a/large bs=1M seek=5 conv=notrunc; truncate -s -1000 a/large; chown 72 a/large`,
        rig.path,
      )
      const { kind, misfit, snapshot } = await rig.save()
      expect([kind, misfit]).toEqual(['consistent', null])
      expect(await rig.sh(DESCRIBE, await rig.restore(snapshot))).toBe(await rig.sh(DESCRIBE, rig.path))
      expect([await ofMirror(), await rig.sh('ls run')]).toEqual([unchanged, ''])
    },
  )

  it('captures a SQLite database during writes so that the restored copy passes SQLite’s integrity check', async () => {
    await using rig = await createRig()
    await rig.sh(sqliteOf(8), rig.path)
    rig.pod(sqliteWriter('wal'))
    await expect.poll(() => rig.sh(SQLITE_CHECK, rig.path), soon).toMatch(/^ok 1 [1-9]/)
    const { misfit, pausedMs, snapshot } = await rig.save()
    expect([misfit, pausedMs > 0]).toEqual([null, true])
    expect(await rig.sh(SQLITE_CHECK, await rig.restore(snapshot))).toMatch(/^ok 1 [1-9]/)
  })

  it('includes writes through mmap, which change no timestamp', async () => {
    await using rig = await createRig()
    await rig.sh('echo -n 0 > disk/till/mapped; mkfifo run/input')
    rig.pod(`python3 -c "
import mmap
file = open('mapped', 'r+b'); memory = mmap.mmap(file.fileno(), 1)
while True: memory[:] = open('../run/input', 'rb').read() or memory[:]"`)
    const write = async (digit: string): Promise<void> => {
      await rig.sh(`echo -n ${digit} > run/input`)
      await expect.poll(() => rig.sh('cat disk/till/mapped'), soon).toBe(digit)
    }
    await write('1')
    await rig.save()
    await write('2')
    expect(await rig.sh('cat mapped', await rig.restore((await rig.save()).snapshot))).toBe('2')
  })

  it('is marked as inconsistent if copying takes longer than the app may be paused, or if the disk has no room for a local copy', async () => {
    await using rig = await createRig({ size: '64M' })
    rig.pod('sleep infinity')
    await started(rig)
    expect(await rig.save({ kind: 'paused', pauseMs: 1 })).toMatchObject({
      kind: 'unfit',
      misfit: expect.stringContaining('pause of 1ms'),
    })
    await rig.sh('head -c 25M /dev/urandom > large', rig.path)
    expect(await rig.save()).toMatchObject({ kind: 'unfit', misfit: expect.stringContaining('no room') })
    expect(await rig.sh('ls disk/.muster/till')).toBe('known')
    await rig.sh('head -c 25M /dev/urandom > large', rig.path)
    await expect(rig.save()).rejects.toThrow(/server.* lacks \d+ MiB/)
    expect((await listSnapshots(rig.repository, PACE)).map(({ kind }) => kind)).toEqual(['unfit', 'unfit'])
  })

  it('deletes its local staging copy when the disk runs low on space', async () => {
    await using rig = await createRig({ size: '64M' })
    await rig.save()
    await rig.machine.sweep()
    expect(await rig.sh('ls disk/.muster/till; fallocate -l 46M disk/other')).toBe('known\nmirror')
    await rig.machine.sweep()
    expect(await rig.sh('ls disk/.muster/till')).toBe('known')
  })
})

const unified = parseMountInfo(readFileSync('/proc/self/mountinfo', 'utf8')).filter(
  ({ type, mountPoint: point }) => type === 'cgroup2' && point.startsWith('/sys/'),
)
it.each([...new Set([cgroupRoot('freezer'), ...unified.map(({ mountPoint: point }) => point)])])(
  'pods that muster froze for a volume backup resume if muster hangs or is killed, using the cgroup freezer mounted at %s',
  async (hierarchy) => {
    await using rig = await createRig({ size: '64M', hierarchy })
    const pod = rig.pod('while sleep 0.1; do touch alive; done')
    await started(rig)
    for (const [signal, limitMs] of [
      ['SIGSTOP', 5_000],
      ['SIGKILL', 600_000],
    ]) {
      const script = `const { whilePaused } = await import('./src/features/volumes/machine/pause.ts'), fs = await import('node:fs')
      await whilePaused(['${pod}'], ${limitMs}, '${rig.scratch}/note', (await import('./src/host/base/clock.ts')).SYSTEM_CLOCK, async () => {
        fs.rmSync('${rig.path}/alive', { force: true }); fs.writeFileSync('${rig.path}/${signal}', ''); process.kill(process.pid, '${signal}') })`
      const muster = execa(process.execPath, ['--input-type=module', '-e', script], { reject: false })
      for (const file of [signal, 'alive'])
        await expect.poll(() => existsSync(`${rig.path}/${file}`), soon).toBe(true)
      muster.kill('SIGKILL')
    }
  },
)

it('a volume restore keeps the replaced data in another directory, and can be resumed after an interruption', async () => {
  await using rig = await createRig()
  const { path } = rig
  const swap = (order: string) => rig.machine.handlers.swap({ path, order }, PACE.signal)
  await rig.sh('echo old > books', path)
  const { snapshot } = await rig.save()
  await rig.sh('echo new > books', path)
  const first = await rig.fetch(snapshot, path)
  const aside = await swap(first)
  expect([await swap(first), await rig.sh(`cat books ${aside}/books`, path)]).toEqual([null, 'old\nnew'])

  const second = await rig.fetch(snapshot, path)
  await rig.sh('mv disk/till disk/cut')
  await swap(second)
  expect(await rig.sh('cat books', path)).toBe('old')

  rig.pod('sleep infinity')
  await started(rig)
  await expect(swap(await rig.fetch(snapshot, path))).rejects.toThrow('a pod still uses')
})

it('the temporary restic credentials with which a machine uploads a volume backup cannot delete or overwrite repository files', async () => {
  await using rig = await createRig({ size: '64M' })
  writeFileSync(join(rig.path, 'books'), '1')
  const { snapshot } = await rig.save()
  const run = serveRepository(rig.repository, SERVE_OPTIONS, async ({ address }) => {
    const { origin, password } = new URL(address.replace('rest:', ''))
    const ask = async (method: string, path: string, secret = password) => {
      const headers = { authorization: `Basic ${btoa(`muster:${secret}`)}` }
      return (await fetch(`${origin}/${path}`, { method, headers, body: method === 'POST' ? 'x' : null }))
        .status
    }
    expect(await ask('GET', 'config', 'wrong')).toBe(401)
    expect(await ask('GET', '..%2Fother/config')).toBe(404)
    expect(await ask('DELETE', `snapshots/${snapshot}`)).toBe(403)
    expect(await ask('POST', 'config')).toBe(403)
    expect(await ask('POST', `snapshots/${snapshot}`)).toBe(400)
    expect(await ask('POST', `snapshots/${createHash('sha256').update('x').digest('hex')}`)).toBe(200)
    throw new Error('the run fails')
  })
  await expect(run).rejects.toThrow('the run fails')
  expect(readdirSync(join(rig.repository.address, 'snapshots'))).toEqual([snapshot])
})

it('a repository lock left by a killed restic process does not block later volume backups or pruning', async () => {
  await using rig = await createRig({ size: '64M' })
  const { address, password } = rig.repository
  const locks = () => readdirSync(join(address, 'locks')).filter((name) => /^\w{64}$/.test(name))
  const env = { RESTIC_REPOSITORY: address, RESTIC_PASSWORD: password }
  const dead = execa('restic', ['--no-cache', 'backup', '--stdin'], { env, reject: false })
  await expect.poll(locks, soon).toHaveLength(1)
  await expect(forgetAndPrune(rig.repository, [], 'full', PACE)).rejects.toThrow('already locked')
  dead.kill('SIGKILL')
  await dead
  await forgetAndPrune(rig.repository, [(await rig.save()).snapshot], 'full', PACE)
  expect([locks(), await listSnapshots(rig.repository, PACE)]).toEqual([[], []])
})
