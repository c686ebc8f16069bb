import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { slotDisk } from '../../../../../src/host/os/engines/kairos/slot-disk.ts'
import { testDirectory } from '../../../../directories.ts'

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
  const disk = slotDisk({ mountPoint: at('state'), oemPoint: at('oem'), recoveryPoint: at('recovery') })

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
