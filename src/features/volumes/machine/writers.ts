/** Finds the pods that can write to a volume. It reads /proc and cgroups, because the Kubernetes API may be stale. */
import { readFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { childCgroups, podCgroups } from '../../../host/base/cgroups.ts'
import { findMount, type Mount, parseMountInfo } from '../../../host/base/files/mounts.ts'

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

/** Returns the inodes that the pods have memory-mapped for writing. Such writes may not update any timestamp. */
export async function mappedInodes(pods: readonly string[]): Promise<Set<string>> {
  const inodes = new Set<string>()
  for (const pid of (await Promise.all(pods.map(listProcesses))).flat(2)) {
    for (const [, inode = ''] of (await readProcessFile(`/proc/${pid}/maps`)).matchAll(
      /^\S+ .w.s \S+ \S+ (\d+)/gm,
    )) {
      inodes.add(inode)
    }
  }
  return inodes
}
