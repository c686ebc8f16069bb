/**
 * Provides crash-safe file operations on the partition that holds the OS images. Writes and renames also flush the file
 * system's journal, because the boot loader does not replay the journal. Copying an image and setting its label are not
 * atomic, so they are applied only to temporary files that are never booted.
 */
import { createHash } from 'node:crypto'
import { copyFile, link, mkdir, open, readFile, rename, rm, stat, statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../base/files/durable-file.ts'
import { freeBytes } from '../../../base/files/free-space.ts'
import { nullIfMissing } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import { SlotError } from '../../slot-engine.ts'
import { readSuperblock, type Superblock } from './superblock.ts'

export interface SlotDisk {
  read(path: string): Promise<Uint8Array | null>
  size(path: string): Promise<number | null>
  freeBytes(path: string): Promise<number>
  /** Returns the free space that the file system would have without any files. */
  capacity(path: string): Promise<number>
  superblock(path: string): Promise<Superblock | null>
  digest(path: string): Promise<string>
  /** Replaces a small file atomically. */
  write(path: string, content: Uint8Array): Promise<void>
  /** Copies and verifies a file, and returns the SHA-256 of the copy. */
  copy(from: string, to: string): Promise<string>
  /** Creates a hard link. */
  link(from: string, to: string): Promise<void>
  /** Sets the file system label and UUID of an image, which must not be in use. */
  seal(path: string, as: Superblock): Promise<void>
  move(from: string, to: string): Promise<void>
  remove(path: string): Promise<void>
  /** Runs an action while the state partition is writable. */
  writable<T>(action: () => Promise<T>): Promise<T>
  /** Runs an action while the recovery partition is mounted and writable. Returns null if the disk has none. */
  withRecovery<T>(action: () => Promise<T>): Promise<T | null>
}

const CHUNK_BYTES = 4 * 1024 * 1024
/** The timeout for tune2fs, which may have to wait until a whole image is synced to a slow SD card. */
const TUNE_TIMEOUT_MS = 120_000
/** The timeout for fsfreeze, which has to flush a few megabytes of file system journal. */
const FREEZE_TIMEOUT_MS = 30_000

export interface DiskOptions {
  /** The mount point of the partition with the OS images. If it is read-only, it is remounted during writes. */
  readonly mountPoint: string
  readonly oemPoint: string
  readonly recoveryPoint: string
}

export function createSlotDisk({ mountPoint, oemPoint, recoveryPoint }: DiskOptions): SlotDisk {
  const flushJournalOf = async (path: string): Promise<void> => {
    const point = [mountPoint, oemPoint, recoveryPoint].find((candidate) => path.startsWith(`${candidate}/`))
    if (point !== undefined && (await mountMode(point)) !== null) await flushJournal(point)
  }

  return {
    read: (path) => nullIfMissing(readFile(path)),
    size: async (path) => (await nullIfMissing(stat(path)))?.size ?? null,
    freeBytes,
    capacity: async (path) => {
      const { blocks, bfree, bavail, bsize } = await statfs(path)
      return (blocks - bfree + bavail) * bsize
    },
    superblock: readSuperblock,
    digest: (path) => computeDigest(path),
    write: async (path, content) => {
      await makeDirectoryDurably(dirname(path))
      await writeDurably(path, content, 0o644)
      await flushJournalOf(path)
    },
    copy: copyVerified,
    link,
    seal: sealImage,
    move: async (from, to) => {
      // Keep the replaced file allocated until the journal is flushed. After a power cut during the flush, GRUB may
      // still find the old directory entry.
      await using _replaced = await nullIfMissing(open(to, 'r'))
      await rename(from, to)
      await syncDirectory(dirname(to))
      if (dirname(from) !== dirname(to)) await syncDirectory(dirname(from))
      await flushJournalOf(to)
    },
    remove: async (path) => {
      await rm(path, { force: true })
      await syncDirectory(dirname(path))
    },
    writable: async (action) => {
      if ((await mountMode(oemPoint)) !== null) await thaw(oemPoint)
      return await whileWritable(mountPoint, action)
    },
    withRecovery: (action) => whileRecoveryIsWritable(recoveryPoint, action),
  }
}

async function computeDigest(path: string): Promise<string> {
  const hash = createHash('sha256')
  for await (const chunk of readChunks(path)) hash.update(chunk)
  return hash.digest('hex')
}

/** Copies a file and returns its SHA-256. To save time, the copy is compared with the source while fsync runs. */
async function copyVerified(from: string, to: string): Promise<string> {
  await rm(to, { force: true })
  await copyFile(from, to)

  await using target = await open(to, 'r+')
  await target.chmod(0o600)
  const [digest] = await Promise.all([compareAndHash(from, to), target.sync()])
  await syncDirectory(dirname(to))
  return digest
}

async function compareAndHash(from: string, to: string): Promise<string> {
  const hash = createHash('sha256')
  await using source = readChunks(from)
  for await (const chunk of readChunks(to)) {
    const { value } = await source.next()
    if (value === undefined || !chunk.equals(value)) throw verificationError(to)
    hash.update(chunk)
  }
  if ((await source.next()).done !== true) throw verificationError(to)
  return hash.digest('hex')
}

const verificationError = (path: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IO',
    `verification failed: ${path} does not contain what was written`,
    'the disk is failing: check `dmesg`; the installed OS is unchanged',
  )

/** Reads a file in chunks. Buffers are reused, so a chunk is valid only until the next chunk is requested. */
async function* readChunks(path: string): AsyncGenerator<Buffer, undefined> {
  const source = await open(path, 'r')
  const buffers = [Buffer.allocUnsafe(CHUNK_BYTES), Buffer.allocUnsafe(CHUNK_BYTES)] as const
  let offset = 0
  let pendingRead = source.read(buffers[0], 0, CHUNK_BYTES, offset)

  try {
    for (let index = 1; ; index++) {
      const { bytesRead, buffer } = await pendingRead
      if (bytesRead === 0) return undefined
      offset += bytesRead
      pendingRead = source.read(index % 2 === 0 ? buffers[0] : buffers[1], 0, CHUNK_BYTES, offset)
      yield buffer.subarray(0, bytesRead)
    }
  } finally {
    await pendingRead.catch(() => undefined)
    await source.close()
  }
}

/** Sets an image's label and UUID with tune2fs, which also updates the backup superblocks and checksums. */
export async function sealImage(path: string, { label, uuid }: Superblock): Promise<void> {
  const options = { timeoutMs: TUNE_TIMEOUT_MS, env: { LC_ALL: 'C' } }
  const runTune2fs = () => runProgram('tune2fs', ['-f', '-L', label, '-U', uuid, path], options)

  let result = await runTune2fs()
  if (!result.ok) {
    // tune2fs requires an fsck before it changes the UUID of an ext4 file system that has been mounted.
    await runProgram('e2fsck', ['-f', '-p', path], options)
    result = await runTune2fs()
  }

  if (!result.ok) {
    throw new SlotError(
      'MUSTER_E_SLOT_IMAGE',
      `tune2fs cannot label ${path}: ${result.why}`,
      'the image must be an ext2, ext3 or ext4 file system, and e2fsprogs must be installed',
    )
  }

  await using file = await open(path, 'r+')
  await file.sync()
}

async function whileWritable<T>(mountPoint: string, action: () => Promise<T>): Promise<T> {
  const mode = await mountMode(mountPoint)
  // Nothing is mounted at this path, so there is no partition to remount read-write.
  if (mode === null) return await action()
  if (mode === 'ro') await remountWritable(mountPoint)
  else await thaw(mountPoint)

  try {
    return await action()
  } finally {
    // Restore the read-only mount. This fails if an upgrade has deleted the running OS image's file, because the file
    // is still open. The partition then stays writable until the next reboot.
    if (mode === 'ro') await runProgram('mount', ['-o', 'remount,ro', mountPoint])
  }
}

const RECOVERY_DEVICE = '/dev/disk/by-label/COS_RECOVERY'

async function whileRecoveryIsWritable<T>(mountPoint: string, action: () => Promise<T>): Promise<T | null> {
  if ((await mountMode(mountPoint)) !== null) return await whileWritable(mountPoint, action)
  if ((await nullIfMissing(stat(RECOVERY_DEVICE))) === null) return null
  return await whileMounted(RECOVERY_DEVICE, mountPoint, 'rw', action)
}

/** Mounts the device, runs the action, and unmounts the device, which also flushes its journal. */
export async function whileMounted<T>(
  device: string,
  mountPoint: string,
  mode: 'ro' | 'rw',
  action: () => Promise<T>,
): Promise<T> {
  await mkdir(mountPoint, { recursive: true })
  // Remove a stale mount that a killed daemon may have left behind.
  await runProgram('umount', [mountPoint])

  const { ok, why: reason } = await runProgram('mount', ['-o', mode, device, mountPoint])
  if (!ok) {
    throw new SlotError(
      'MUSTER_E_SLOT_IO',
      `cannot mount ${device}: ${reason}`,
      'check `dmesg` for disk errors; the disk was not modified',
    )
  }

  try {
    return await action()
  } finally {
    await runProgram('umount', [mountPoint])
  }
}

/**
 * Freezes and unfreezes the file system to flush its journal (Linux: fs/ext4/super.c, ext4_freeze). GRUB does not
 * replay the journal, but Linux does. Without the flush, a power cut in the next few seconds could therefore make GRUB
 * load the old image's kernel while Linux mounts the new image.
 *
 * One shell runs both commands, so that the file system is unfrozen even if the daemon is killed. BusyBox's fsfreeze
 * accepts only long options.
 */
async function flushJournal(mountPoint: string): Promise<void> {
  const freezeAndThaw = 'fsfreeze --freeze "$0"; fsfreeze --unfreeze "$0"'
  const options = { survivesExit: true, timeoutMs: FREEZE_TIMEOUT_MS }
  const { isTimedOut } = await runProgram('sh', ['-c', freezeAndThaw, mountPoint], options)
  if (isTimedOut) await thaw(mountPoint)
}

/** Unfreezes the file system. A freeze left behind by a killed daemon would otherwise block writes forever. */
async function thaw(mountPoint: string): Promise<void> {
  await runProgram('fsfreeze', ['--unfreeze', mountPoint], { timeoutMs: FREEZE_TIMEOUT_MS })
}

async function mountMode(mountPoint: string): Promise<'ro' | 'rw' | null> {
  const mounts = await readFile('/proc/self/mounts', 'utf8')
  const fields = mounts
    .split('\n')
    .map((line) => line.split(' '))
    .findLast(([, point]) => point === mountPoint)
  if (fields === undefined) return null
  return fields[3]?.split(',').includes('ro') === true ? 'ro' : 'rw'
}

async function remountWritable(mountPoint: string): Promise<void> {
  const result = await runProgram('mount', ['-o', `remount,rw`, mountPoint])
  if (result.ok) return
  throw new SlotError(
    'MUSTER_E_SLOT_IO',
    `cannot remount ${mountPoint} for writing: ${result.why}`,
    'make sure that muster runs as root, and check `dmesg` for disk errors',
  )
}
