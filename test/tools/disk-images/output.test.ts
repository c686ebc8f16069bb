// @module-tag e2fsprogs
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeEach, expect, it } from 'vitest'
import { refuseUnlessUnusedDisk } from '../../../src/tools/disk-images/output.ts'
import { useEmptyDirectory } from '../../directories.ts'

const directory = useEmptyDirectory()
const disk = join(directory, 'vm.img')
const shell = (script: string) => execa('sh', ['-ec', script], { cwd: directory })

/** The last two partitions of a built disk. The data partition begins at 9 MiB. */
const MAKE_DISK = `truncate --size 18M vm.img
printf 'label: gpt\\nstart=1M, size=8M, name=state\\nsize=8M, name=persistent\\n' | sfdisk --quiet vm.img
mke2fs -qF -b 4096 -L COS_STATE -E offset=1048576 vm.img 8M
mke2fs -qF -b 4096 -L COS_PERSISTENT -E offset=9437184 vm.img 8M`

beforeEach(async () => {
  await shell(MAKE_DISK)
})

it('a build may replace a disk image that no machine has used', async () => {
  await expect(refuseUnlessUnusedDisk(disk)).resolves.toBeUndefined()
})

it.for([
  ['has been mounted', "debugfs -w -R 'ssv mtime now' 'vm.img?offset=9437184'"],
  ['has been enlarged', 'truncate --size 1G vm.img'],
  ['is encrypted', 'dd if=/dev/urandom of=vm.img bs=1M seek=9 count=1 conv=notrunc'],
] as const)('a build does not replace a disk whose data partition or file %s', async ([reason, use]) => {
  await shell(use)
  await expect(refuseUnlessUnusedDisk(disk)).rejects.toThrow(reason)
})
