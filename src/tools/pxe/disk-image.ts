/** Reads the partition layout and the cloud-config of a disk image from `muster image make`. */
import { access, constants } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { errorCode } from '../../core/base/error-text.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { readSuperblock } from '../../host/os/engines/kairos/superblock.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { Partition } from './boot-entry.ts'
import { extractFromImage } from './copy-out.ts'

const SECTOR_BYTES = 512
export const MIB = 1024 * 1024

export interface DiskImage {
  readonly path: string
  /** The size of the image in MiB. */
  readonly size: number
  /** The GPT disk GUID as 32 hexadecimal digits in on-disk order. All copies of the image share it. */
  readonly id: string
  /** The file system UUID of the state partition, which holds the OS slots. OS upgrades do not change this UUID. */
  readonly state: string
  /** The byte offset of each partition, by name. */
  readonly partitionOffsets: ReadonlyMap<string, number>
  readonly efi: Partition
}

const sfdiskOutputSchema = z.object({
  partitiontable: z.object({
    label: z.literal('gpt'),
    id: z.string(),
    lastlba: z.number(),
    partitions: z.array(
      z.object({ name: z.string().optional(), start: z.number(), size: z.number(), uuid: z.string() }),
    ),
  }),
})

const notADiskError = (message: string): DiskError =>
  new DiskError('MUSTER_E_DISK_SYSTEM', message, 'specify a disk image created by `muster image make`')

/**
 * Reads the partition layout of a disk image.
 * @throws DiskError if the file is not a muster disk image
 */
export async function readDiskImage(path: string): Promise<DiskImage> {
  await access(path, constants.R_OK).catch((error: unknown) => {
    const reason = errorCode(error) === 'ENOENT' ? 'does not exist' : `cannot be read (${errorCode(error)})`
    throw notADiskError(`${path} ${reason}`)
  })

  const { ok, stdout } = await runProgram('sfdisk', ['--json', path], { env: { LC_ALL: 'C' } })
  const table = ok ? (sfdiskOutputSchema.safeParse(JSON.parse(stdout)).data?.partitiontable ?? null) : null
  const partitionOffsets = new Map(
    table?.partitions.map(({ name, start }) => [name ?? '', start * SECTOR_BYTES]),
  )
  const stateOffset = partitionOffsets.get('state')
  const stateSuperblock = stateOffset === undefined ? null : await readSuperblock(path, stateOffset)
  if (table === null || stateSuperblock?.label !== 'COS_STATE') {
    throw notADiskError(`${path} is not a disk image that muster built`)
  }

  // `lastlba` is the zero-based index of the last usable sector. The disk ends after 33 more, for the backup GPT.
  const size = Math.ceil(((table.lastlba + 34) * SECTOR_BYTES) / MIB)
  return {
    path,
    size,
    id: guidInDiskOrder(table.id),
    state: stateSuperblock.uuid,
    partitionOffsets,
    efi: findEfiPartition(table.partitions),
  }
}

type Partitions = z.infer<typeof sfdiskOutputSchema>['partitiontable']['partitions']

function findEfiPartition(partitions: Partitions): Partition {
  const index = partitions.findIndex(({ name }) => name === 'efi')
  const { uuid = '', start = 0, size = 0 } = partitions[index] ?? {}
  const id = Buffer.from(guidInDiskOrder(uuid), 'hex')
  return { number: index + 1, id, start, size }
}

/** Extracts the image's cloud-config into `workDirectory`, and returns the path of the copy. */
export async function copyCloudConfig(
  { path, partitionOffsets }: DiskImage,
  workDirectory: string,
): Promise<string> {
  const copyPath = join(workDirectory, 'cloud-config.yaml')
  await extractFromImage(`${path}?offset=${partitionOffsets.get('oem')}`, [['/90_custom.yaml', copyPath]])
  return copyPath
}

/** Converts a GUID to on-disk order, in which the first three groups are little-endian (UEFI, appendix A). */
function guidInDiskOrder(guid: string): string {
  const [first = '', second = '', third = '', ...lastGroups] = guid.toLowerCase().split('-')
  const reversed = [first, second, third].map((group) => Buffer.from(group, 'hex').reverse().toString('hex'))
  return [...reversed, ...lastGroups].join('')
}
