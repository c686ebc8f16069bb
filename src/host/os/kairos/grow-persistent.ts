/**
 * Finishes growing Kairos' persistent partition. On first boot, Kairos enlarges the partition table entry, but the
 * kernel does not reread the table of a disk in use. Later boots see a large enough entry and do nothing (yip:
 * ExpandLastPartition). /usr/local therefore stays at the disk image's 256 MiB, while k3s needs 4 GiB.
 *
 * sfdisk updates the table, partx updates the kernel, and resize2fs grows the file system. Each step checks the current
 * state, so the next start resumes after a power cut. Nothing is moved or shrunk. Encrypted partitions, logical volumes
 * and file systems other than ext4 are skipped.
 */
import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { findMount, parseMountInfo } from '../../base/files/mounts.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { runProgram } from '../../base/run-program.ts'

const PERSISTENT_MOUNT_POINT = '/usr/local'
const PERSISTENT_LABEL = 'COS_PERSISTENT'
const MIB = 2 ** 20
/** sysfs reports sizes in 512-byte sectors, regardless of the disk's real sector size. */
const SYSFS_SECTOR_BYTES = 512
/**
 * The minimum unused space that triggers a resize. A threshold is needed, because the backup GPT and an undersized last
 * ext4 block group leave some space unused even after a resize.
 */
const GAIN_MIN_BYTES = 128 * MIB
/**
 * muster enlarges the data partition's GPT entry only below this size, where Kubernetes would not fit. The user may
 * have chosen a larger size deliberately.
 */
const DELIBERATE_SIZE_MIN_BYTES = 1_024 * MIB
/** The timeout for the resize tools, long enough for terabytes on a slow disk. */
const TOOL_TIMEOUT_MS = 15 * 60_000

/** A contiguous region of a disk, in bytes. */
interface Extent {
  readonly start: number
  readonly bytes: number
}

/** A partition as the kernel sees it, which may differ from the partition table on disk. */
interface Partition extends Extent {
  readonly device: string
  readonly disk: string
  readonly number: string
  readonly sectorBytes: number
  /** Free space up to the end of the disk; 0 if another partition follows. */
  readonly freeBytesAfter: number
}

/** Grows the partition and its file system. Errors are returned as problems, so that the daemon still starts. */
export async function growPersistent(
  log: WriteLog,
  point = PERSISTENT_MOUNT_POINT,
): Promise<readonly HostProblem[]> {
  try {
    const partition = findPartition(point)
    if (partition === null) return []
    const { label, bytes } = await fileSystemOn(partition)
    if (label !== PERSISTENT_LABEL) return []

    const partitionBytes = await growPartition(partition, point)
    if (partitionBytes - bytes < GAIN_MIN_BYTES) return []

    await runTool('resize2fs', [partition.device])
    const fromMiB = Math.floor(bytes / MIB)
    const toMiB = Math.floor(partitionBytes / MIB)
    log('info', 'disk.grown', { point, fromMiB, toMiB })
    return []
  } catch (error) {
    const message = `${point} could not be grown to the end of its disk: ${errorText(error)}`
    log('warn', 'disk.not-grown', { message })
    const hint =
      'check that the image includes sfdisk, partx and resize2fs, and check `dmesg` for disk errors; muster retries at its next start'
    return [{ code: 'disk.not-grown', message, hint }]
  }
}

/** Extends the partition if possible, and returns its resulting size in bytes. */
async function growPartition(partition: Partition, point: string): Promise<number> {
  if (partition.freeBytesAfter < GAIN_MIN_BYTES) return partition.bytes

  const { disk, number } = partition
  let entry = await readGrowableEntry(partition)
  if (entry !== null && entry.bytes < DELIBERATE_SIZE_MIN_BYTES) {
    const mountedDiskFlags = [
      '--no-reread',
      '--no-tell-kernel',
      '--wipe',
      'never',
      '--wipe-partitions',
      'never',
    ]
    await runTool('sfdisk', ['--quiet', ...mountedDiskFlags, '-N', number, disk], ', +\n')
    entry = await readGrowableEntry(partition)
  }

  if (entry === null || entry.bytes <= partition.bytes) return partition.bytes
  await runTool('partx', ['--update', '--nr', number, disk])
  // Verify the size, because partx exits with 0 even if it skips an entry that it considers invalid.
  if (findPartition(point)?.bytes !== entry.bytes) {
    throw new Error(`the kernel did not apply the new size of ${partition.device}`)
  }
  return entry.bytes
}

const tableSchema = z.object({
  partitiontable: z.object({
    label: z.string(),
    partitions: z.array(z.object({ node: z.string(), start: z.number(), size: z.number() })),
  }),
})

/**
 * Reads a partition's offset and size from the GPT on disk. Returns null if growing it would be unsafe: it is not the
 * last partition, or the GPT and the kernel disagree about where it starts.
 */
async function readGrowableEntry({ disk, device, start, sectorBytes }: Partition): Promise<Extent | null> {
  // Some sfdisk versions print a warning before the JSON if the disk is larger than its partition table says.
  const text = (await runTool('sfdisk', ['--json', disk])).replace(/^[^{]*/, '')
  const { label, partitions } = tableSchema.parse(JSON.parse(text)).partitiontable

  const lastPartition = partitions.toSorted((a, b) => a.start - b.start).at(-1)
  if (label !== 'gpt' || lastPartition?.node !== device || lastPartition.start * sectorBytes !== start) {
    return null
  }
  return { start, bytes: lastPartition.size * sectorBytes }
}

/** Returns the partition mounted at `point`, or null unless it is a plain ext4 partition mounted read-write. */
function findPartition(point: string): Partition | null {
  const mount = findMount(parseMountInfo(readFileSync('/proc/self/mountinfo', 'utf8')), point)
  if (mount?.mountPoint !== point || mount.root !== '/' || mount.type !== 'ext4' || mount.isReadOnly) {
    return null
  }

  // Identify the device by its major and minor number, because two disks may have the same file system label.
  const sysfsPath = realpathSync(`/sys/dev/block/${deviceNumber(statSync(point).dev)}`)
  const isPartition = (directory: string): boolean => existsSync(join(directory, 'partition'))
  if (!isPartition(sysfsPath)) return null
  const disk = dirname(sysfsPath)

  const readNumber = (directory: string, name: string): number =>
    Number(readFileSync(join(directory, name), 'utf8'))

  const readSectorsAsBytes = (directory: string, name: string): number =>
    readNumber(directory, name) * SYSFS_SECTOR_BYTES

  const start = readSectorsAsBytes(sysfsPath, 'start')
  const bytes = readSectorsAsBytes(sysfsPath, 'size')

  const diskEntries = readdirSync(disk).map((name) => join(disk, name))
  const isLast = diskEntries
    .filter(isPartition)
    .every((sibling) => readSectorsAsBytes(sibling, 'start') <= start)

  return {
    device: `/dev/${basename(sysfsPath)}`,
    disk: `/dev/${basename(disk)}`,
    number: String(readNumber(sysfsPath, 'partition')),
    sectorBytes: readNumber(disk, 'queue/logical_block_size'),
    start,
    bytes,
    freeBytesAfter: isLast ? readSectorsAsBytes(disk, 'size') - start - bytes : 0,
  }
}

/** Formats a device number as `major:minor` (Linux: include/linux/kdev_t.h, new_encode_dev). */
const deviceNumber = (dev: number): string =>
  `${(dev >>> 8) & 0xfff}:${(dev & 0xff) | ((dev >>> 12) & 0xfff00)}`

async function fileSystemOn({ device }: Partition): Promise<{ label: string; bytes: number }> {
  const text = await runTool('tune2fs', ['-l', device])
  const field = (name: string): string => new RegExp(`^${name}: +(.*)$`, 'm').exec(text)?.[1] ?? ''
  return {
    label: field('Filesystem volume name'),
    bytes: Number(field('Block count')) * Number(field('Block size')),
  }
}

async function runTool(program: string, args: readonly string[], input?: string): Promise<string> {
  const {
    ok,
    stdout,
    why: reason,
    errno,
  } = await runProgram(program, args, {
    env: { LC_ALL: 'C' },
    input,
    timeoutMs: TOOL_TIMEOUT_MS,
  })
  if (ok) return stdout
  throw new Error(
    errno === 'ENOENT' ? `${program} is not installed` : reason.replaceAll('\n', ' ').slice(-300),
  )
}
