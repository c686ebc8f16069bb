/**
 * A machine's disk, which is an ext4 file system on a loop device. Killing processes does not simulate a power cut,
 * because their writes survive in the host's page cache. Shutting down this file system without a flush does lose
 * unsynced writes. It stays mounted while the machine is off, so that tests can read and change it.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  fstatSync,
  mkdirSync,
  openSync,
  readFileSync,
  realpathSync,
  rmdirSync,
  statSync,
} from 'node:fs'
import { execa } from 'execa'
import { errorText } from '../../src/core/base/error-text.ts'
import { until } from './until.ts'

/** The image is sparse: a new one takes about a megabyte. */
const SIZE = '32G'
const FORMAT = [
  ...['-q', '-m', '0', '-i', '65536', '-J', 'size=64', '-O', 'sparse_super2,^resize_inode'],
  ...['-E', 'lazy_itable_init,lazy_journal_init,nodiscard,num_backup_sb=0'],
]
/** Write barriers are unnecessary, because the host itself never loses power. */
const MOUNT_OPTIONS = 'loop,noinit_itable,nobarrier'
/** EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH. Node has no ioctl, and every Debian has Perl. */
export const STOP_FILE_SYSTEM = `perl -e 'my $flags = pack("L", 2); ioctl(STDIN, 0x8004587d, $flags) or die "$!\\n"'`

export class Disk {
  readonly #directory: string
  readonly #image: string

  constructor(directory: string) {
    this.#directory = realpathSync(directory)
    this.#image = `${this.#directory}.img`
  }

  /** Mounts a new disk on an empty directory. Returns null, with a warning, if loop devices are unavailable. */
  static async create(directory: string, size = SIZE): Promise<Disk | null> {
    const disk = new Disk(directory)
    try {
      await execa('mkfs.ext4', [...FORMAT, disk.#image, size])
      await disk.#mount()
      return disk
    } catch (error) {
      process.emitWarning(`a power cut will lose nothing in ${directory}: ${errorText(error)}`)
      return null
    }
  }

  async sync(): Promise<void> {
    await execa('sync', ['--file-system', this.#directory])
  }

  /** Shuts the file system down without flushing it. Every access then fails until {@link recover} is called. */
  stop(): Promise<void> {
    return this.#runOnOwn(STOP_FILE_SYSTEM)
  }

  /** Remounts the disk, which replays its journal. The machine must be off. */
  async recover(): Promise<void> {
    const { dev } = statSync(this.#directory)
    await execa('umount', ['--lazy', this.#directory])
    // Newer mount namespaces have copies of this mount. Removing the mount point detaches all copies.
    rmdirSync(this.#directory)
    await until(`nothing uses ${this.#image}`, () => imageOf(dev) !== this.#image, { everyMs: 10 })
    mkdirSync(this.#directory)
    await this.#mount()
  }

  /** Blocks all writes for a while, like a busy SD card. Resolves when writes resume. */
  stall(seconds: number): Promise<void> {
    // The shell thaws the disk even if the lab is killed, because processes blocked on a frozen disk are unkillable.
    return this.#runOnOwn(`fsfreeze --freeze /dev/stdin && sleep ${seconds}; fsfreeze --unfreeze /dev/stdin`)
  }

  async #mount(): Promise<void> {
    await execa('mount', ['-t', 'ext4', '-o', MOUNT_OPTIONS, this.#image, this.#directory])
  }

  /**
   * If the disk were not mounted, the script would shut down the host's file system. It therefore gets the verified
   * file descriptor as its stdin, instead of a path.
   */
  async #runOnOwn(script: string): Promise<void> {
    const root = openSync(this.#directory, 'r')
    try {
      if (imageOf(fstatSync(root).dev) !== this.#image)
        throw new Error(`${this.#directory} is not on the loop device of ${this.#image}`)
      const shell = spawn('sh', ['-c', script], { stdio: [root, 'ignore', 'inherit'], detached: true })
      const [code] = await once(shell, 'exit')
      if (code !== 0) throw new Error(`${script} failed on ${this.#directory}`)
    } finally {
      closeSync(root)
    }
  }
}

/** The file behind a loop device; null for any other device. */
function imageOf(device: number): string | null {
  const [major, minor] = [(device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xfff00)]
  try {
    return readFileSync(`/sys/dev/block/${major}:${minor}/loop/backing_file`, 'utf8').trimEnd()
  } catch {
    return null
  }
}

/** Lazily unmounts all disks below the directory. The kernel frees each loop device once it is unused. */
export function unmountDisksIn(directory: string): void {
  const mountPoints = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .flatMap((line) => line.split(' ')[1] ?? [])
    .filter((path) => path.startsWith(`${directory}/`))
  if (mountPoints.length > 0) spawnSync('umount', ['--lazy', ...mountPoints])
}
