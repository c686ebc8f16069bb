/** Reads the partition layout and the cloud-config of a disk image from `muster image make`. */
import { access, constants } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { errorCode } from '../../core/base/error-text.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { readSuperblock } from '../../host/os/engines/kairos/superblock.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { Partition } from './boot-entry.ts'
import { copyOut } from './copy-out.ts'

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
  readonly begins: ReadonlyMap<string, number>
  readonly efi: Partition
}

const Table = z.object({
  partitiontable: z.object({
    label: z.literal('gpt'),
    id: z.string(),
    lastlba: z.number(),
    partitions: z.array(
      z.object({ name: z.string().optional(), start: z.number(), size: z.number(), uuid: z.string() }),
    ),
  }),
})

const notADisk = (message: string): DiskError =>
  new DiskError('MUSTER_E_DISK_SYSTEM', message, 'specify a disk image created by `muster image make`')

/**
 * Reads the partition layout of a disk image.
 * @throws DiskError if the file is not a muster disk image
 */
export async function readDiskImage(path: string): Promise<DiskImage> {
  await access(path, constants.R_OK).catch((error: unknown) => {
    const why = errorCode(error) === 'ENOENT' ? 'does not exist' : `cannot be read (${errorCode(error)})`
    throw notADisk(`${path} ${why}`)
  })
  const { ok, stdout } = await runProgram('sfdisk', ['--json', path], { env: { LC_ALL: 'C' } })
  const table = ok ? (Table.safeParse(JSON.parse(stdout)).data?.partitiontable ?? null) : null
  const begins = new Map(table?.partitions.map(({ name, start }) => [name ?? '', start * SECTOR_BYTES]))
  const at = begins.get('state')
  const state = at === undefined ? null : await readSuperblock(path, at)
  if (table === null || state?.label !== 'COS_STATE') {
    throw notADisk(`${path} is not a disk image that muster built`)
  }
  // `lastlba` is the zero-based index of the last usable sector. The disk ends after 33 more, for the backup GPT.
  const size = Math.ceil(((table.lastlba + 34) * SECTOR_BYTES) / MIB)
  return {
    path,
    size,
    id: asOnDisk(table.id),
    state: state.uuid,
    begins,
    efi: efiOf(table.partitions),
  }
}

type Partitions = z.infer<typeof Table>['partitiontable']['partitions']

function efiOf(partitions: Partitions): Partition {
  const index = partitions.findIndex(({ name }) => name === 'efi')
  const { uuid = '', start = 0, size = 0 } = partitions[index] ?? {}
  const id = Buffer.from(asOnDisk(uuid), 'hex')
  return { number: index + 1, id, start, size }
}

/** Extracts the image's cloud-config into `work`, and returns the path of the copy. */
export async function copyCloudConfig({ path, begins }: DiskImage, work: string): Promise<string> {
  const to = join(work, 'cloud-config.yaml')
  await copyOut(`${path}?offset=${begins.get('oem')}`, [['/90_custom.yaml', to]])
  return to
}

/** Converts a GUID to on-disk order, in which the first three groups are little-endian (UEFI, appendix A). */
function asOnDisk(guid: string): string {
  const [first = '', second = '', third = '', ...rest] = guid.toLowerCase().split('-')
  const reversed = [first, second, third].map((group) => Buffer.from(group, 'hex').reverse().toString('hex'))
  return [...reversed, ...rest].join('')
}
