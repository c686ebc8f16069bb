/** Finds the pods that can write to a volume. It reads /proc and cgroups, because the Kubernetes API may be stale. */
import { constants } from 'node:fs'
import { readFile, realpath } from 'node:fs/promises'
import { basename, join, relative } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { childCgroups, podCgroups } from '../../../host/base/cgroups.ts'
import { findMount, isWithin, type Mount, parseMountInfo } from '../../../host/base/files/mounts.ts'
import { type JobOptions, runTool } from '../tools.ts'

/**
 * The errors that mean that a file describes no process: the process or cgroup has ended, the process is a zombie
 * (EINVAL), or the cgroup is threaded, so that its parent lists its processes (ENOTSUP).
 */
const NO_PROCESS_CODES: readonly unknown[] = ['ENOENT', 'ESRCH', 'ENODEV', 'EINVAL', 'ENOTSUP']

/** Reads a file of a process or cgroup. Any other error is thrown, because it could hide a pod that writes. */
async function readProcessFile(path: string): Promise<string> {
  try {
    return await readFile(path, 'utf8')
  } catch (error) {
    if (NO_PROCESS_CODES.includes(errorCode(error))) return ''
    throw error
  }
}

/** Returns the PIDs in a cgroup and its descendants, as one list per cgroup. */
export async function listProcesses(cgroup: string): Promise<string[][]> {
  const directPids = (await readProcessFile(join(cgroup, 'cgroup.procs')))
    .split('\n')
    .filter((pid) => pid !== '')
  return [directPids, ...(await Promise.all((await childCgroups(cgroup)).map(listProcesses))).flat()]
}

/** Returns the mounts of the first of these processes that still runs. */
async function mountsOfAny(pids: readonly string[]): Promise<Mount[]> {
  for (const pid of pids) {
    const text = await readProcessFile(`/proc/${pid}/mountinfo`)
    if (text !== '') return parseMountInfo(text)
  }
  return []
}

/** Returns the cgroups of the pods that mount `path` or a subdirectory read-write. `path` must have no symlinks. */
export async function findWritingProcesses(path: string, cgroups: string): Promise<string[]> {
  const disk = findMount(await mountsOfAny(['self']), path)
  if (disk === null) throw new Error(`cannot find the file system that contains ${path}`)
  const pathOnDisk = join(disk.root, relative(disk.mountPoint, path), '/')

  const isOfVolume = ({ source, root, mountPoint, isReadOnly }: Mount): boolean =>
    source === disk.source &&
    !isReadOnly &&
    join(root, '/').startsWith(pathOnDisk) &&
    // Ignore mounts under the kubelet's pod directories. Monitoring and CSI pods see every volume there, and must not
    // be counted as writers of this volume.
    !/\/pods\/[^/]+\/volume(s|-subpaths)\//.test(mountPoint)

  const writers: string[] = []
  for (const pod of await podCgroups(cgroups)) {
    const mounts = await Promise.all((await listProcesses(pod)).map(mountsOfAny))
    if (mounts.flat().some(isOfVolume)) writers.push(pod)
  }
  return writers
}

/** The inodes of the files that frozen pods can still change without a new ctime. */
export interface SilentWrites {
  /** The files with a shared mapping. A read-only mapping counts too, because `mprotect` can make it writable. */
  readonly mapped: ReadonlySet<string>
  /** The files to which an asynchronous direct write may still be in progress. */
  readonly inFlight: ReadonlySet<string>
}

const SHARED_MAPPING_PATTERN = /^\S+ ...s \S+ \S+ (\d+)/gm
/** Matches the ring buffers of Linux AIO and io_uring in a process's mappings. */
const ASYNC_IO_PATTERN = /\[(aio|io_uring)\]/
/** How long to watch for a moment without writes on a disk. If none comes, the files are copied again later. */
const IDLE_DISK_TIMEOUT_MS = 100

export async function findSilentWrites(
  volume: string,
  pods: readonly string[],
  jobOptions: JobOptions,
): Promise<SilentWrites> {
  const mapped = new Set<string>()
  const direct = new Set<string>()
  for (const pid of (await Promise.all(pods.map(listProcesses))).flat(2)) {
    const maps = await readProcessFile(`/proc/${pid}/maps`)
    for (const [, inode = ''] of maps.matchAll(SHARED_MAPPING_PATTERN)) mapped.add(inode)
    if (!ASYNC_IO_PATTERN.test(maps)) continue
    for (const inode of await findDirectFiles(pid, jobOptions)) direct.add(inode)
  }

  if (direct.size > 0 && (await finishesWrites(volume))) direct.clear()
  return { mapped, inFlight: direct }
}

/** Returns the inodes of the files that a process has opened for writing with O_DIRECT. */
async function findDirectFiles(pid: string, jobOptions: JobOptions): Promise<string[]> {
  // find skips the sockets and pipes, of which a server can have thousands. Following the links yields the inodes.
  const args = ['-L', `/proc/${pid}/fd`, '-maxdepth', '1', '-type', 'f', '-printf', '%f %i\\n']
  const files = await runTool('find', args, { ...jobOptions, isLive: true })

  const inodes = await Promise.all(
    files.matchAll(/^(\d+) (\d+)$/gm).map(async ([, descriptor, inode = '']) => {
      const [, octal = '0'] =
        /^flags:\s*(\d+)/m.exec(await readProcessFile(`/proc/${pid}/fdinfo/${descriptor}`)) ?? []
      const flags = Number.parseInt(octal, 8)
      return flags & constants.O_DIRECT && flags & (constants.O_WRONLY | constants.O_RDWR) ? [inode] : []
    }),
  )
  return inodes.flat()
}

/** Whether each disk of a volume is seen without a write in progress. False if a disk does not report that. */
async function finishesWrites(volume: string): Promise<boolean> {
  const mounts = await mountsOfAny(['self'])
  const disks = [
    findMount(mounts, volume),
    ...mounts.filter(({ mountPoint }) => isWithin(mountPoint, volume)),
  ]

  const timeout = AbortSignal.timeout(IDLE_DISK_TIMEOUT_MS)
  for (const disk of disks) {
    if (disk === null) return false
    // btrfs has device numbers of its own, so its disk is found by name.
    const name = basename(await realpath(disk.source).catch(() => disk.source))
    const directory = disk.type === 'btrfs' ? `/sys/class/block/${name}` : `/sys/dev/block/${disk.device}`

    for (;;) {
      // The file has the numbers of reads and of writes in progress.
      const counts = await readFile(join(directory, 'inflight'), 'utf8').catch(() => null)
      if (counts?.endsWith(' 0\n')) break
      if (counts === null || timeout.aborted) return false
    }
  }
  return true
}
