/** Tests the passes from a volume to its standby copy, with the real rsync, file systems and cgroup freezer. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { DatabaseSync } from 'node:sqlite'
import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { changes, describeAfter, sampleUnbiased } from '../../lab/volumes/random-changes.ts'
import { PACE } from '../../lab/volumes/rig.ts'
import { sqliteOf } from '../../lab/volumes/sqlite.ts'
import { createStandbyRig, type StandbyRig } from '../../lab/volumes/standby-rig.ts'
import { type StoredCopy, supersedes } from '../../src/features/volumes/core/standby-copies.ts'
import { findWritingProcesses } from '../../src/features/volumes/machine/writers.ts'
import { inheritAncestry } from '../../src/features/volumes/standby/ancestry.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { TEST_SEED } from '../options.ts'

const { signal } = PACE
const soon = { timeout: 120_000, interval: 200 }
const SMALL = { size: '64M' }

const started = (rig: StandbyRig) =>
  expect.poll(() => findWritingProcesses(rig.path, rig.cgroups), soon).toHaveLength(1)
const readCopy = async (rig: StandbyRig, file = 'books'): Promise<string> =>
  rig.sh(`cat ${file}`, await rig.copyOf())
const edit = (rig: StandbyRig, block: number): Promise<string> =>
  rig.sh(`dd if=/dev/urandom of=large bs=4K seek=${block} count=1 conv=notrunc status=none`, rig.path)

async function expectEqualCopy(rig: StandbyRig): Promise<void> {
  expect(await describeAfter([], await rig.copyOf())).toBe(await describeAfter([], rig.path))
}

/** Makes a pass, and returns the announced size of each upload, or `full`. */
async function uploadsOfPass(rig: StandbyRig): Promise<unknown[]> {
  const uploads: unknown[] = []
  rig.link = (name, deliver, request) => {
    const { since, bytes } = request as { since: number | null; bytes: number }
    if (name === 'receive') uploads.push(since === null ? 'full' : bytes)
    return deliver()
  }
  await rig.pass()
  return uploads
}

/** Makes a pass fail at its commit, before or after the standby has executed the call. */
async function failPass(rig: StandbyRig, lost: 'request' | 'reply'): Promise<void> {
  rig.link = async (name, deliver) => {
    if (name !== 'commit') return await deliver()
    if (lost === 'reply') await deliver()
    throw new Error('the connection was lost')
  }
  await expect(rig.pass()).rejects.toThrow('rack-2 does not answer')
  rig.link = (_, deliver) => deliver()
}

describe('a standby copy', () => {
  it.each(['ext4', 'btrfs'])(
    `on %s equals the volume after random changes, lost messages and restarts (random seed ${TEST_SEED})`,
    async (type) => {
      await using rig = await createStandbyRig({ type })
      const fault = fc.constantFrom('none', 'none', 'request', 'reply', 'reply', 'sender', 'standby')
      const seed = TEST_SEED + type.length
      for (const [round, kind] of await sampleUnbiased(fc.tuple(changes, fault), seed, 8)) {
        await describeAfter(round.slice(0, 12), rig.path)
        if (kind === 'request' || kind === 'reply') await failPass(rig, kind)
        if (kind === 'sender') rig.restartSender()
        if (kind === 'standby') rig.restartStandby()

        const original = await describeAfter(round.slice(12), rig.path)
        const isFirst = !existsSync(`${rig.scratch}/server/apps`)
        const uploads = await uploadsOfPass(rig)
        expect(await describeAfter([], await rig.copyOf())).toBe(original)
        // A full pass would also hide a wrong list of changes.
        if (kind === 'none' && !isFirst) expect(uploads).not.toContain('full')
      }
      expect(await describeAfter([], await rig.takeOver())).toBe(await describeAfter([], rig.path))
    },
  )

  it.each(['wal', 'delete'])(
    'of a SQLite database that is being written in %s mode is intact',
    async (mode) => {
      await using rig = await createStandbyRig()
      await rig.sh(sqliteOf(8), rig.path)
      await rig.sh(`cat >run/till.mjs <<'END'
      import { appendFileSync } from 'node:fs'
      import { DatabaseSync } from 'node:sqlite'
      const db = new DatabaseSync('till.db')
      db.exec('pragma journal_mode = ${mode}; pragma wal_autocheckpoint = 100')
      for (;;) {
        db.exec('begin; insert into sales(at) values (0); update stock set n = n + 1 where id = ' + Math.ceil(8000 * Math.random()) + '; commit')
        appendFileSync('../run/acknowledged', '.')
        await new Promise((resolve) => setTimeout(resolve, 5))
      }\nEND\ntouch run/acknowledged`)
      rig.pod(`exec ${process.execPath} ../run/till.mjs`)
      const countSales = async (): Promise<number> => Number(await rig.sh('wc -c <run/acknowledged'))

      let acknowledged = 0
      for (let passes = 0; passes < 4; passes++) {
        await expect.poll(countSales, soon).toBeGreaterThan(acknowledged + 40)
        acknowledged = await countSales()
        expect((await rig.pass()).pausedMs).toBeGreaterThan(0)
      }

      using db = new DatabaseSync(`${await rig.takeOver()}/till.db`)
      expect(db.prepare('pragma integrity_check').get()).toEqual({ integrity_check: 'ok' })
      const { sales, sold } =
        db.prepare('select count(*) sales, (select sum(n) from stock) sold from sales').get() ?? {}
      expect(sold).toBe(sales)
      expect(sales).toBeGreaterThanOrEqual(acknowledged)
    },
  )

  it('gets only the changed blocks of a large file, also after lost messages and a backup', async () => {
    await using rig = await createStandbyRig({ size: '256M' })
    await rig.sh('head -c 8M /dev/urandom >large', rig.path)
    expect(await uploadsOfPass(rig)).toEqual(['full'])

    await edit(rig, 3)
    await failPass(rig, 'request')
    await edit(rig, 700)
    await failPass(rig, 'reply')
    await edit(rig, 1_500)
    await rig.save()
    rig.restartStandby()
    // The volume's directory counts as 1 KiB.
    expect(await uploadsOfPass(rig)).toEqual([3 * 4_096 + 1_024])
    await expectEqualCopy(rig)
  })

  it('gets the zeros of a file that shrank in a failed pass and then grew again', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('head -c 1M /dev/urandom >large', rig.path)
    await rig.pass()
    await rig.sh('truncate -s 900001 large', rig.path)
    await failPass(rig, 'request')
    await rig.sh('truncate -s 1M large', rig.path)
    await rig.pass()
    await expectEqualCopy(rig)
  })

  it('needs no pause and no upload for an idle mapped file, and still gets its next write', async () => {
    await using rig = await createStandbyRig({ size: '64M' })
    await rig.sh('echo -n 0 >disk/till/books; mkfifo run/input')
    rig.pod(`python3 -c "
import mmap
file = open('books', 'r+b'); memory = mmap.mmap(file.fileno(), 1)
while True: memory[:] = open('../run/input', 'rb').read() or memory[:]"`)

    for (const digit of ['1', '2', '3']) {
      await rig.sh(`echo -n ${digit} >run/input`)
      await expect.poll(() => rig.sh('cat disk/till/books'), soon).toBe(digit)
      await rig.pass()
      expect(await readCopy(rig)).toBe(digit)
      await expect.poll(async () => (await rig.pass()).pausedMs, { ...soon, interval: 2_000 }).toBe(0)
      expect(await uploadsOfPass(rig)).toEqual([])
    }
  })

  it('is not changed by delayed or repeated calls of earlier passes', async () => {
    await using rig = await createStandbyRig(SMALL)
    const calls: (() => Promise<unknown>)[] = []
    rig.link = (_, deliver) => {
      calls.push(deliver)
      return deliver()
    }
    for (const text of ['1', '2', '3']) {
      await rig.sh(`echo ${text} >books`, rig.path)
      await rig.pass()
    }
    for (const deliver of calls) await deliver()
    expect(await readCopy(rig)).toBe('3')

    // An old call interrupts the next pass between its upload and its commit.
    await rig.sh('echo 4 >books', rig.path)
    const delayed = [calls[2]]
    rig.link = async (name, deliver) => {
      if (name === 'commit') await delayed.pop()?.()
      return await deliver()
    }
    await rig.pass()
    expect(await readCopy(rig)).toBe('4')
  })

  it('is sent again if it was deleted or has lost a file', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 | tee books other', rig.path)
    await rig.pass()
    await rig.sh('rm -r server/apps')
    await expect(rig.takeOver()).rejects.toThrow('there is no complete standby copy')
    expect(await uploadsOfPass(rig)).toEqual(['full'])

    await rig.sh(`rm ${await rig.copyOf()}/other; echo 2 >disk/till/books`)
    await rig.pass()
    await expectEqualCopy(rig)
  })

  it('stays complete during a full pass, and is deleted first only if the disk has no room for two', async () => {
    await using rig = await createStandbyRig({ size: '128M' })
    await rig.sh('head -c 20M /dev/urandom >large', rig.path)
    await rig.pass()
    const before = await describeAfter([], rig.path)
    await edit(rig, 9)
    rig.restartSender()
    await failPass(rig, 'request')
    expect(await describeAfter([], await rig.copyOf())).toBe(before)

    await rig.sh('rm -r server/apps/.muster/till/standby/*.part; sync -f server')
    const leaveFree = (megabytes: number): Promise<string> =>
      rig.sh(
        `rm -f other; sync -f .; fallocate -l $(($(df -m --output=avail . | tail -1) - ${megabytes}))M other`,
        `${rig.scratch}/server`,
      )
    await leaveFree(10)
    await expect(rig.pass()).rejects.toThrow(/on rack-2, the disk .* lacks/)
    expect(await describeAfter([], await rig.copyOf())).toBe(before)

    await leaveFree(23)
    await rig.pass()
    await expectEqualCopy(rig)
  })
})

describe('a pass', () => {
  it('fails for a missing directory, a placeholder, and an empty directory in place of an unmounted disk', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 >books', rig.path)
    await rig.pass()

    await rig.sh('mv disk/till disk/away')
    await expect(rig.pass()).rejects.toThrow('is missing')
    await rig.machine.withdraw({ path: rig.path, isOutdated: false, isCreatedOnMount: true })
    await expect(rig.pass()).rejects.toThrow('is missing')

    await rig.sh('rm -r disk/till disk/.muster; mkdir disk/till')
    await expect(rig.pass()).rejects.toThrow('now has another directory')
    rig.restartSender()
    await expect(rig.pass()).rejects.toThrow('now has another directory')
    expect(await rig.sh('cat books', await rig.takeOver())).toBe('1')
  })

  it('fails while the volume is fenced, and sends only changes afterwards', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.pass()
    await rig.sh('mv disk/till disk/till.FENCED; ln -s till disk/till')
    await expect(rig.pass()).rejects.toThrow('the volume is fenced')

    await rig.sh('rm disk/till; mv disk/till.FENCED disk/till; echo 1 >disk/till/books')
    expect(await uploadsOfPass(rig)).not.toContain('full')
    expect(await readCopy(rig)).toBe('1')
  })

  it('does not wait for a backup that is uploading, and does not change that backup’s mirror', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh(`echo 1 >disk/till/books; mkdir bin; cat >bin/restic <<END\n#!/bin/sh
      case " \\$* " in *" backup "*) touch $PWD/run/uploading; until [ -e $PWD/run/go ]; do sleep 0.1; done; esac
      exec $(command -v restic) "\\$@"\nEND\nchmod +x bin/restic`)
    vi.stubEnv('PATH', `${rig.scratch}/bin:${process.env.PATH}`)
    onTestFinished(() => void vi.unstubAllEnvs())
    const saved = rig.save()
    await expect.poll(() => existsSync(`${rig.scratch}/run/uploading`), soon).toBe(true)

    await rig.sh('echo 2 >books', rig.path)
    await rig.pass()
    await rig.sh('touch run/go')
    const restored = await rig.restore((await saved).snapshot)
    expect([await readCopy(rig), await rig.sh('cat books', restored)]).toEqual(['2', '1'])
  })

  it('gives up its mirror when the volume’s own disk runs low on space', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.pass()
    await rig.sh('echo 1 >till/books; fallocate -l 46M other', `${rig.scratch}/disk`)
    await expect(rig.pass()).rejects.toThrow(/^the disk .* lacks/)
    expect(await rig.sh('ls disk/.muster/till; rm disk/other; sync -f disk')).toBe('paired')
    await rig.pass()
    expect(await readCopy(rig)).toBe('1')
  })

  it('is not committed if the standby stops accepting it after the upload', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 >books', rig.path)
    await rig.pass()
    await rig.sh('echo 2 >books', rig.path)
    rig.link = (name, deliver) => {
      const reply = deliver()
      if (name === 'commit') rig.acceptedPairing = null
      return reply
    }
    await expect(rig.pass()).rejects.toThrow('is accepted from this machine')
    expect(await rig.sh('cat books', await rig.takeOver())).toBe('1')
  })

  it('sends nothing if the pause is too short, and is refused as the final pass while a pod uses the volume', async () => {
    await using rig = await createStandbyRig(SMALL)
    rig.pod('sleep infinity')
    await started(rig)
    await expect(rig.sender.copies.send({ ...rig.job(), pauseMs: 1 }, signal)).rejects.toThrow('pause of 1ms')
    await expect(rig.sender.copies.sendFinal(rig.job(), signal)).rejects.toThrow('a pod still uses')
    expect(await rig.standby.copies.store.list()).toEqual([])
  })

  it('changes nothing outside the copy if its list of changes names a path behind a symlink', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh(`echo kept >run/file; ln -s ${rig.scratch}/run disk/till/link`)
    await rig.pass()

    for (const wrong of [
      { removed: ['link/file'], patched: [] },
      { removed: ['../../../../../../../run/file'], patched: [] },
      { removed: [], patched: [['link/file', []]] },
    ]) {
      await rig.sh('echo 1 >>books', rig.path)
      const pending = [wrong]
      rig.link = async (name, deliver) => {
        if (name === 'receive' && pending.length > 0) {
          await rig.sh(`echo '${JSON.stringify(pending.pop())}' >disk/.muster/till/outgoing/changes.json`)
        }
        return await deliver()
      }
      await rig.pass()
      await expectEqualCopy(rig)
    }

    await rig.sh('rm link; mkdir link; echo new >link/file', rig.path)
    await rig.pass()
    await expectEqualCopy(rig)
    expect(await rig.sh('cat run/file')).toBe('kept')
  })
})

describe('staging', () => {
  it('needs a copy from the same pairing, ends that pairing’s passes, and can be repeated', async () => {
    await using rig = await createStandbyRig(SMALL)
    const path = rig.onStandby(rig.path)
    const stage = (pairing: string): Promise<void> =>
      rig.standby.copies.store.stage(pairing, path, randomUUID(), signal)
    await rig.sh('echo 1 >books', rig.path)
    await rig.sender.copies.sendFinal(rig.job(), signal)
    await expect(stage('another')).rejects.toThrow('there is no complete standby copy')

    await stage(rig.pairing)
    await rig.cutStandbyPower()
    await expect(rig.pass()).rejects.toThrow('is accepted from this machine')
    await rig.sh('echo 2 >books', rig.path)
    await expect(rig.pass()).rejects.toThrow('is accepted from this machine')

    await rig.standby.machine.handlers.clear({ path, bytes: 0 }, signal)
    await rig.standby.machine.handlers.retire({ path }, signal)
    for (const _ of [1, 2]) expect(await rig.sh('cat books', await rig.takeOver())).toBe('1')

    await rig.standby.machine.handlers.retire({ path }, signal)
    await rig.sh(`mkdir ${path}`)
    await expect(stage(rig.pairing)).rejects.toThrow('there is no complete standby copy')
  })

  it('finishes a committed pass in the stored format', async () => {
    await using rig = await createStandbyRig(SMALL)
    const fixture = `${import.meta.dirname}/../fixtures/standby-copy`
    await rig.sh(`cd server; mkdir -p state apps/.muster/till; cp -r ${fixture}/standby apps/.muster/till
      sed "s#/srv#$PWD/apps#g" ${fixture}/standby-copies.json >state/standby-copies.json`)
    expect(await rig.sh('grep . *', await rig.takeOver())).toBe('added:added\nbooks:sales: 25\nkept:kept')
  })

  it('is refused for all volumes of a pairing if one copy is missing', async () => {
    await using rig = await createStandbyRig(SMALL)
    rig.paths.push(`${rig.path}-logs`)
    await rig.sh('mkdir disk/till-logs')
    await rig.pass()
    await rig.sh('rm -r server/apps/.muster/till-logs')
    await expect(rig.takeOver()).rejects.toThrow(/no complete standby copy of .*till-logs/)
  })
})

describe('a copy or seed', () => {
  const onlyCopyOf = async ({ standby }: StandbyRig): Promise<StoredCopy> => {
    const [copy, ...others] = await standby.copies.store.list()
    if (copy === undefined || others.length > 0) throw new Error('the standby does not have exactly one copy')
    return copy
  }
  const readSetAside = async (rig: StandbyRig): Promise<string[]> =>
    await Array.fromAsync(await rig.standby.machine.quarantined.scan(), (path) => rig.sh('cat books', path))

  /** Moves the volume to the standby and back, so that the standby has its former directory as a seed. */
  async function seedStandby(rig: StandbyRig): Promise<void> {
    await rig.pass()
    const path = await rig.takeOver()
    await rig.sh('cp server/apps/.muster/till/paired run/ancestry')
    for (const _ of [1, 2]) await rig.standby.copies.keepAsSeed(path, true)
    await inheritAncestry(rig.path, rig.path, (await rig.sh('cat run/ancestry')).split('\n'))
    rig.newPairing()
  }

  it('is replaced in a new pairing by the directory that it came from', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 >books', rig.path)
    await rig.pass()
    const older = await onlyCopyOf(rig)

    rig.newPairing()
    await rig.sh('echo 2 >books', rig.path)
    await rig.pass()
    await rig.standby.copies.store.discard(older)
    expect([await readCopy(rig), await readSetAside(rig)]).toEqual(['2', []])
  })

  it.each([
    ['a lost disk', 'rm -r disk/till disk/.muster; mkdir disk/till'],
    ['a deleted directory', 'rm -r disk/till; mkdir disk/till'],
  ])('is set aside when a new pairing sends the empty replacement of %s', async (_, script) => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 >books', rig.path)
    await rig.pass()
    const { source } = await onlyCopyOf(rig)
    const isSuperseded = async (): Promise<boolean> =>
      supersedes(await rig.sender.copies.store.confirmAncestry(rig.path, false), source)
    expect(await isSuperseded()).toBe(true)

    await rig.sh(script)
    rig.newPairing()
    await rig.pass()
    expect([await isSuperseded(), await readSetAside(rig)]).toEqual([false, ['1']])
  })

  it('is superseded by a directory that is gone only if its claim was deleted', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.pass()
    const { source } = await onlyCopyOf(rig)
    await rig.sh('rm -r disk/till')

    const { store } = rig.sender.copies
    expect(await store.confirmAncestry(rig.path, false)).toEqual([])
    expect(await store.confirmAncestry(rig.path, true)).toEqual([source])
  })

  it('passes its ancestry on in a failover', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.pass()
    const { source } = await onlyCopyOf(rig)
    expect(await rig.standby.copies.store.confirmAncestry(await rig.takeOver(), false)).toContain(source)
  })

  it('from a handover cannot fail over, and is replaced by the next copy', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('head -c 1M /dev/urandom >large; touch old', rig.path)
    await seedStandby(rig)
    expect(await rig.sh(`cat ${rig.onStandby(rig.path)}`)).toContain('This volume was moved')
    await expect(rig.takeOver()).rejects.toThrow('there is no complete standby copy')

    await edit(rig, 5)
    await rig.sh('rm old', rig.path)
    await rig.pass()
    await expectEqualCopy(rig)
    expect([await rig.sh('ls server/apps/.muster/till/standby | wc -l'), await readSetAside(rig)]).toEqual([
      '1',
      [],
    ])

    await rig.standby.copies.store.discard(await onlyCopyOf(rig))
    expect(await rig.standby.copies.store.list()).toEqual([])
    expect(await rig.sh('ls server/apps/.muster/till')).not.toContain('standby')
  })

  it('from a handover is set aside if the volume’s new disk is lost', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('echo 1 >books', rig.path)
    await seedStandby(rig)
    await rig.sh('rm -r disk/till disk/.muster; mkdir disk/till')
    await rig.pass()
    expect(await readSetAside(rig)).toEqual(['1'])
  })

  it('can be set aside, which leaves the volume’s path alone and fails a swap that was staged', async () => {
    await using rig = await createStandbyRig(SMALL)
    const request = { path: rig.onStandby(rig.path), order: randomUUID() }
    const { copies, machine } = rig.standby
    await rig.sh('echo 1 >books', rig.path)
    await rig.pass()
    await rig.sh(`mkdir ${request.path}`)
    await copies.store.stage(rig.pairing, request.path, request.order, signal)

    await copies.store.setAside(await onlyCopyOf(rig))
    expect([await readSetAside(rig), await rig.sh(`ls ${request.path}`)]).toEqual([['1'], ''])
    await expect(machine.handlers.swap(request, signal)).rejects.toThrow('ENOENT')
    await expect(rig.takeOver()).rejects.toThrow('there is no complete standby copy')
  })

  it('is refused on a file system in memory', async () => {
    await using rig = await createStandbyRig(SMALL)
    await rig.sh('mkdir server/apps; mount -t tmpfs memory server/apps')
    await expect(rig.pass().finally(() => rig.sh('umount server/apps'))).rejects.toThrow(
      'a reboot would erase',
    )
  })

  it('gets a full pass if the changes do not fit beside it', async () => {
    await using rig = await createStandbyRig({ size: '128M' })
    await rig.sh('mkdir new; head -c 20M /dev/urandom >new/large', rig.path)
    await rig.pass()
    await rig.sh(
      'sync -f .; fallocate -l $(($(df -m --output=avail . | tail -1) - 27))M other',
      `${rig.scratch}/server`,
    )

    await rig.sh('rm -r new; head -c 20M /dev/urandom >other', rig.path)
    expect(await uploadsOfPass(rig)).toContain('full')
    await expectEqualCopy(rig)
  })
})

it('an outgoing mirror is deleted once no pass has used it for half an hour, also after a restart', async () => {
  let now = 0
  await using rig = await createStandbyRig({ size: '64M', clock: { ...SYSTEM_CLOCK, monotonic: () => now } })
  const isKeptAfter = async (minutes: number): Promise<boolean> => {
    now += minutes * 60_000
    await rig.sender.copies.sweep()
    return existsSync(`${rig.scratch}/disk/.muster/till/outgoing`)
  }
  await rig.pass()
  expect([await isKeptAfter(29), await isKeptAfter(2)]).toEqual([true, false])
  await rig.pass()
  rig.restartSender()
  expect([await isKeptAfter(29), await isKeptAfter(2)]).toEqual([true, false])
})
