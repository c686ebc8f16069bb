import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { createSlotDisk, whileMounted } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { putFile, testDirectory, useEmptyDirectory } from '../../../../directories.ts'
import { shortenSleeps } from '../../../downloads/clocks.ts'

const BLOCK = 4_096

it('GRUB reads either the old or the new file if the power fails while a rename is flushed from the journal', async () => {
  const directory = testDirectory()
  const at = (name: string) => join(directory, name)
  execFileSync('mke2fs', ['-q', '-t', 'ext4', '-b', String(BLOCK), at('disk'), '8M'])
  mkdirSync(at('state'))
  execFileSync('mount', ['-o', 'loop', at('disk'), at('state')])
  onTestFinished(() => void execFileSync('umount', ['--lazy', at('state')]))
  // Copy the disk each time that the real fsfreeze has flushed it.
  const recorder = `#!/bin/sh\n/sbin/fsfreeze "$@"\n[ "$1" != --freeze ] || cp ${at('disk')} ${at('flushed')}\n`
  writeFileSync(at('fsfreeze'), recorder, { mode: 0o755 })
  vi.stubEnv('PATH', `${directory}:${process.env.PATH}`)
  const disk = createSlotDisk({ mountPoint: at('state'), oemPoint: at('oem'), recoveryPoint: at('recovery') })

  await disk.write(at('state/grub.cfg'), Buffer.from('old'))
  await disk.write(at('state/folder/new.cfg'), Buffer.from('new'))
  const before = readFileSync(at('flushed'))
  await disk.move(at('state/folder/new.cfg'), at('state/grub.cfg'))
  const after = readFileSync(at('flushed'))

  const readWithBlock = (base: Buffer, other: Buffer, start: number) => {
    const torn = Buffer.from(base)
    other.copy(torn, start, start, start + BLOCK)
    writeFileSync(at('torn'), torn)
    return execFileSync('grub-fstest', [at('torn'), 'cat', '/grub.cfg'], { encoding: 'utf8' })
  }
  const seen = new Set()
  for (let start = 0; start < before.length; start += BLOCK) {
    if (before.compare(after, start, start + BLOCK, start, start + BLOCK) === 0) continue
    seen.add(readWithBlock(before, after, start))
    seen.add(readWithBlock(after, before, start))
  }
  expect(seen).toEqual(new Set(['old', 'new']))
})

describe('the partition with the OS images', () => {
  const directory = useEmptyDirectory()
  const image = join(directory, 'disk')
  const point = join(directory, 'state')
  const disk = createSlotDisk({ mountPoint: point, oemPoint: join(directory, 'oem'), recoveryPoint: point })
  const failing = (): Promise<never> => Promise.reject(new Error('no room'))

  /** Returns `ro` or `rw` for each mount on the mount point. */
  const mountModes = (): string[] =>
    readFileSync('/proc/self/mounts', 'utf8')
      .split('\n')
      .filter((line) => line.includes(` ${point} `))
      .map((line) => line.split(/[ ,]/)[3] ?? '')

  beforeEach(() => {
    vi.unstubAllEnvs()
    execFileSync('mke2fs', ['-q', '-t', 'ext4', image, '8M'])
    mkdirSync(point)
    onTestFinished(() => {
      vi.unstubAllEnvs()
      if (mountModes().length === 0) return
      spawnSync('fsfreeze', ['--unfreeze', point])
      execFileSync('umount', ['--lazy', point])
    })
  })

  it.each(['writable', 'withRecovery'] as const)(
    'is read-only again after an action in `%s` fails',
    async (method) => {
      execFileSync('mount', ['-o', 'loop', image, point])
      execFileSync('mount', ['-o', 'remount,ro', point])

      const written = disk[method](async () => {
        await disk.write(join(point, 'file'), Buffer.from('text'))
        await failing()
      })

      await expect(written).rejects.toThrow('no room')
      expect(mountModes()).toEqual(['ro'])
      expect(readFileSync(join(point, 'file'), 'utf8')).toBe('text')
    },
  )

  it('is reported as unwritable, without running the action, if its device is write-protected', async () => {
    execFileSync('mount', ['-o', 'loop,ro', image, point])

    await expect(disk.writable(failing)).rejects.toThrow(`cannot remount ${point} for writing`)
  })

  it('is unfrozen before a write if a killed daemon has left it frozen', async () => {
    execFileSync('mount', ['-o', 'loop', image, point])
    execFileSync('fsfreeze', ['--freeze', point])

    const isStillFrozen = await disk.writable(
      async () => spawnSync('fsfreeze', ['--unfreeze', point]).status === 0,
    )

    expect(isStillFrozen).toBe(false)
  })

  it('is written only after the OEM partition, which a killed daemon has left frozen, is unfrozen too', async () => {
    execFileSync('mount', ['-o', 'loop', image, point])
    execFileSync('fsfreeze', ['--freeze', point])
    const withOem = createSlotDisk({
      mountPoint: join(directory, 'other'),
      oemPoint: point,
      recoveryPoint: join(directory, 'recovery'),
    })

    const isStillFrozen = await withOem.writable(
      async () => spawnSync('fsfreeze', ['--unfreeze', point]).status === 0,
    )

    expect(isStillFrozen).toBe(false)
  })

  it('is unfrozen if the flush of its journal times out', async () => {
    execFileSync('mount', ['-o', 'loop', image, point])
    // Hang after the real freeze, until the timeout has killed the calling shell.
    const hang = '[ "$1" != --freeze ] || while kill -0 $PPID; do sleep 0.1; done'
    putFile(join(directory, 'bin/fsfreeze'), `#!/bin/sh\n/sbin/fsfreeze "$@" || exit\n${hang}\n`, 0o755)
    vi.stubEnv('PATH', `${directory}/bin:${process.env.PATH}`)
    shortenSleeps()

    await disk.write(join(point, 'file'), Buffer.from('text'))

    expect(spawnSync('/sbin/fsfreeze', ['--unfreeze', point]).status).not.toBe(0)
  })

  it('replaces a stale mount, and is unmounted after an action fails', async () => {
    // The stale mount is not the image. Mount namespaces of other tests may copy it, and would keep the image read-only.
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'ro', 'stale', point])

    const done = whileMounted(image, point, 'rw', async () => {
      expect(mountModes()).toEqual(['rw'])
      await failing()
    })

    await expect(done).rejects.toThrow('no room')
    expect(mountModes()).toEqual([])
  })

  it('is reported as unmountable, without running the action, if its file system is damaged', async () => {
    writeFileSync(image, Buffer.alloc(8 * BLOCK))

    await expect(whileMounted(image, point, 'ro', failing)).rejects.toThrow(`cannot mount ${image}`)
  })
})
