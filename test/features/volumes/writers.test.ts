/** Checks which pods count as writers of a volume. Directories take the place of the pods' cgroups and processes. */
import { readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { expect, it } from 'vitest'
import { findSilentWrites, findWritingProcesses } from '../../../src/features/volumes/machine/writers.ts'
import { findMount, parseMountInfo } from '../../../src/host/base/files/mounts.ts'
import { putFile, testDirectory } from '../../directories.ts'

/** Creates a pod whose container has one process that has ended, and one with this file in /proc. */
function podWith(root: string, file: string, text: string): string {
  const pod = join(root, 'kubepods/pod00000000-0000-4000-8000-000000000001')
  const processes = ['ended', 'running'].map((name) => relative('/proc', join(root, name)))
  putFile(join(pod, 'container/cgroup.procs'), processes.join('\n'))
  putFile(join(root, 'running', file), text)
  return pod
}

it.for<[string, { name?: string; mode?: string; at?: string; isOtherDisk?: true }, boolean]>([
  ['the volume', {}, true],
  ['a subdirectory', { name: 'till/books' }, true],
  ['a directory whose name begins with the volume’s', { name: 'till2' }, false],
  ['the volume read-only', { mode: 'ro' }, false],
  ['the same path of another disk', { isOtherDisk: true }, false],
  ['the kubelet’s directory', { at: '/var/lib/kubelet/pods/1/volumes/local/till' }, false],
])(
  'whether a pod writes if it mounts %s',
  async ([, { name = 'till', mode = 'rw', at = '/data', isOtherDisk }, writes]) => {
    const root = testDirectory()
    const mountInfo = readFileSync('/proc/self/mountinfo', 'utf8')
    const disk = findMount(parseMountInfo(mountInfo), root) ?? expect.fail()
    const line =
      mountInfo.split('\n').findLast((text) => text.split(' ')[4] === disk.mountPoint) ?? expect.fail()

    const pathOnDisk = join(disk.root, relative(disk.mountPoint, join(root, name)))
    const [, , device] = line.split(' ')
    const origin = isOtherDisk
      ? ['9:999', ' - ext4 /dev/other rw']
      : [device, line.slice(line.indexOf(' - '))]
    const pod = podWith(root, 'mountinfo', `1 1 ${origin[0]} ${pathOnDisk} ${at} ${mode}${origin[1]}\n`)
    expect(await findWritingProcesses(join(root, 'till'), root)).toEqual(writes ? [pod] : [])
  },
)

it('any shared mapping can change a file without changing its timestamps, even if it is read-only now', async () => {
  const maps = ['rw-s', 'r--s', 'rw-p'].map((mode, inode) => `1000-2000 ${mode} 0 08:01 ${inode} /data/file`)
  const root = testDirectory()
  const jobOptions = { signal: new AbortController().signal, isUrgent: true }
  const { mapped } = await findSilentWrites(root, [podWith(root, 'maps', maps.join('\n'))], jobOptions)
  expect(mapped).toEqual(new Set(['0', '1']))
})
