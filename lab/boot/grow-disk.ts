/**
 * Grows the last partition of a disk from `muster image make`. Kairos does this at the first boot, but the minimal test
 * systems cannot.
 */
import { execa } from 'execa'
import * as z from 'zod'

const BLOCK_BYTES = 4_096
const SECTOR_BYTES = 512

const Table = z.object({
  partitiontable: z.object({ partitions: z.array(z.object({ start: z.number(), size: z.number() })) }),
})

/** Extends the disk to this size and recreates the last partition, which is empty. */
export async function growDisk(disk: string, gibibytes: number): Promise<void> {
  await execa('truncate', ['-s', `${gibibytes}G`, disk])
  const table = async (): Promise<z.infer<typeof Table>['partitiontable']['partitions']> =>
    Table.parse(JSON.parse((await execa('sfdisk', ['--json', disk])).stdout)).partitiontable.partitions
  const number = (await table()).length
  const quietly = ['--quiet', '--no-reread', '--no-tell-kernel']
  await execa('sfdisk', [...quietly, '-N', String(number), disk], { input: ', +\n' })
  const last = (await table()).at(-1)
  if (last === undefined) throw new Error('the disk has no partitions')
  const options = ['-t', 'ext4', '-L', 'COS_PERSISTENT', '-E', `offset=${last.start * SECTOR_BYTES}`]
  const blocks = Math.floor((last.size * SECTOR_BYTES) / BLOCK_BYTES)
  await execa('mke2fs', ['-q', '-F', '-b', String(BLOCK_BYTES), ...options, disk, String(blocks)])
}
