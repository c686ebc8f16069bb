/** Extends the volume rig with a fence, and with pods that keep writing the uptime to their volume. */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, rmdirSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { FENCES_DIRECTORY, Fence, removeFences } from '../../src/features/volumes/standby/fence.ts'
import { cgroupRoot, childCgroups, podCgroups } from '../../src/host/base/cgroups.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { parseMountInfo } from '../../src/host/base/files/mounts.ts'
import { readDirectoryOrEmpty, readTextOrNull } from '../../src/host/base/files/read.ts'
import { signalIfRunning } from '../../src/host/base/processes.ts'
import { until } from '../machines/until.ts'
import { createRig } from './rig.ts'

const RUN_DIRECTORY = '/run/muster-fences'
/** Each write is also recorded outside of the volume, where the test can read it wherever the volume is. */
const WRITER = `mount --bind "$1" "$2" && cd "$2" && trap 'echo 1e9 >>"$3"' TERM &&
  while read -r now _ </proc/uptime; do echo "$now" | tee -a "$4" >>"$3"; sleep 0.1; done`
/** Like runc, this enters the pod's cgroup before it creates the mount namespace. */
const IN_POD = 'echo 0 >"$0/cgroup.procs" && exec unshare --mount "$@"'

export function freezerHierarchies(): { version: string; hierarchy: string }[] {
  const mounts = parseMountInfo(readFileSync('/proc/self/mountinfo', 'utf8'))
  const unified = mounts.find(({ type }) => type === 'cgroup2')?.mountPoint
  return [
    ...(cgroupRoot('freezer').endsWith('/freezer')
      ? [{ version: 'v1', hierarchy: cgroupRoot('freezer') }]
      : []),
    ...(unified === undefined ? [] : [{ version: 'v2', hierarchy: unified }]),
  ]
}

export const pidsIn = (cgroup: string): number[] =>
  readTextOrNull(join(cgroup, 'cgroup.procs'))?.match(/\d+/g)?.map(Number) ?? []

/** Kills a pod's processes and removes its cgroups, as the kubelet does. */
const removePod = (cgroup: string) =>
  until('the pod has ended', async () => {
    for (const pid of pidsIn(cgroup)) signalIfRunning(pid, 'SIGKILL')
    if (pidsIn(cgroup).length > 0) return false
    for (const group of [...(await childCgroups(cgroup)), cgroup]) rmdirSync(group)
    return true
  })

export async function createFenceRig(hierarchy = cgroupRoot('freezer')) {
  const cleanup = new AsyncDisposableStack()
  const rig = cleanup.use(await createRig({ size: '64M', hierarchy }))
  // systemd makes all mounts shared.
  await rig.sh('mount --make-shared disk')
  const id = randomUUID()
  const directory = join(rig.scratch, 'state', FENCES_DIRECTORY)
  let fence = new Fence(directory, rig.cgroups, SYSTEM_CLOCK)

  const runDirectory = (): string | undefined =>
    readDirectoryOrEmpty(RUN_DIRECTORY)
      .map((name) => join(RUN_DIRECTORY, name))
      .find((path) => path.includes(id))
  const guard = (): string => readFileSync(`${runDirectory()}/identity`, 'utf8').trim()

  // The kubelet's directory is a bind mount, as on Kairos, so each of its mounts also appears at a second path.
  const kubelet = join(rig.scratch, 'kubelet 100%')
  await rig.sh(`mkdir persistent '${kubelet}'; mount -t tmpfs --make-shared persistent persistent
    mount --bind persistent '${kubelet}'`)

  cleanup.defer(async () => {
    await removeFences(join(rig.scratch, 'state'), rig.cgroups)
    await rig.sh(`umount --lazy '${kubelet}' persistent`)
    for (const pod of await podCgroups(rig.cgroups)) await removePod(pod)
    await until('the guard has ended', async () => pidsIn(rig.cgroups).length === 0)
  })

  /** Names the cgroup as the kubelet's systemd driver does. */
  function createPodCgroup(uid: string): string {
    const cgroup = join(rig.cgroups, `kubepods-pod${uid.replaceAll('-', '_')}.slice`)
    mkdirSync(cgroup, { recursive: true })
    return cgroup
  }

  /** `script` runs in the container's mount namespace before it mounts the volume. */
  function startWriter({ mounts = rig.path, uid = String(randomUUID()), script = '' } = {}) {
    const cgroup = createPodCgroup(uid)
    const name = `writes-${randomUUID()}`
    const log = join(rig.scratch, 'run', name)
    // containerd creates a missing directory.
    if (!existsSync(mounts)) mkdirSync(mounts, { recursive: true })
    const args = ['sh', '-c', `${script}\n${WRITER}`, 'pod', mounts, join(rig.scratch, 'data'), log, name]
    const child = spawn('sh', ['-c', IN_POD, cgroup, ...args], { stdio: 'ignore' })

    /** Returns the uptime of the last write in seconds, or NaN. */
    const lastWrite = (): number => Number.parseFloat(readTextOrNull(log)?.trim().split('\n').at(-1) ?? '')
    return {
      cgroup,
      lastWrite,
      pids: () => pidsIn(cgroup),
      /** Resolves to the signal that ended the container, or to its exit code. */
      ended: once(child, 'exit').then(([code, signal]): string | number => signal ?? code),
      async writesAgain(): Promise<void> {
        const previousWrite = lastWrite() || 0
        await until('the pod writes', async () => lastWrite() > previousWrite)
      },
    }
  }

  return {
    ...rig,
    id,
    directory,
    runDirectory,
    guard,
    removePod,
    startWriter,
    [Symbol.asyncDispose]: () => cleanup.disposeAsync(),
    /** The guards enter the cgroup that the fence takes for the root. */
    guardPids: () => pidsIn(rig.cgroups),

    get fence(): Fence {
      return fence
    },

    restart(): Fence {
      fence = new Fence(directory, rig.cgroups, SYSTEM_CLOCK)
      return fence
    },

    /** Ends the guard and clears /run. The pods stay, and stand for those that start after the boot. */
    reboot(): void {
      process.kill(-Number.parseInt(guard(), 10), 'SIGKILL')
      rmSync(runDirectory() ?? '', { recursive: true })
      this.restart()
    },

    async writer(options?: Parameters<typeof startWriter>[0]) {
      const writer = startWriter(options)
      await writer.writesAgain()
      return writer
    },

    /** Prepares a pod as the kubelet does for a `local` PersistentVolume or a subPath, and returns the mount point. */
    async mountForPod(uid: string, subPath = ''): Promise<string> {
      const mountPoint = join(kubelet, 'pods', uid, subPath ? 'volume-subpaths/till/0' : 'volumes/local/till')
      const source = join(rig.path, subPath)
      createPodCgroup(uid)
      await rig.sh(`mkdir -p '${dirname(mountPoint)}'
        if [ -d '${source}' ]; then mkdir '${mountPoint}'; else touch '${mountPoint}'; fi
        mount --bind '${source}' '${mountPoint}'`)
      return mountPoint
    },

    /** Removes a mount point as the kubelet does: each attempt unmounts once, and never deletes recursively. */
    unmountForPod: (mountPoint: string) =>
      until('the mount point is removed', async () => {
        await rig.sh(`umount '${mountPoint}' || true; rm --dir '${mountPoint}'`)
        return true
      }),

    async untilClosed(pod: { pids(): number[] }): Promise<void> {
      await until('the fence is closed', async () => pod.pids().length === 0 && !existsSync(rig.path))
    },
  }
}
