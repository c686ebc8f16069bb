/** Boot loaders do not replay a file system's journal. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { testDirectory } from '../directories.ts'

const ROOT = join(import.meta.dirname, '../..')

const WORK = `
import { execFileSync } from 'node:child_process'
import { createSlotDisk } from '${ROOT}/src/host/os/engines/kairos/slot-disk.ts'
const [image, mountPoint] = process.argv.slice(1)
const disk = createSlotDisk({ mountPoint, oemPoint: '/nowhere', recoveryPoint: '/nowhere' })
const seen = (name) => execFileSync('debugfs', ['-R', 'cat ' + name, image], { stdio: ['ignore', 'pipe', 'ignore'] }).toString()
const all = []
for (const text of ['first', 'second']) {
  await disk.write(mountPoint + '/cOS/grubenv', new TextEncoder().encode(text))
  all.push(seen('/cOS/grubenv'))
}
await disk.move(mountPoint + '/cOS/grubenv', mountPoint + '/moved')
all.push(seen('/moved'), seen('/cOS/grubenv'))
console.log(JSON.stringify(all))
`

it('muster’s writes and renames of boot files are visible to a boot loader that does not replay the ext4 journal', async () => {
  const directory = testDirectory()
  const image = join(directory, 'disk.img')
  await execa('mke2fs', ['-q', '-t', 'ext4', image, '16M'])
  const script = 'mkdir "$2" && mount -o loop "$1" "$2" && exec node --input-type=module -e "$3" "$1" "$2"'
  const at = join(directory, 'state')
  const { stdout } = await execa('unshare', ['--mount', 'sh', '-c', script, 'sh', image, at, WORK])
  expect(JSON.parse(stdout)).toEqual(['first', 'second', 'second', ''])
})
