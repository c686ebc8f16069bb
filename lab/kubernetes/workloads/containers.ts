/**
 * Runs the pods with SHELL_IMAGE as a kubelet and containerd would. Each pod has a shim, a cgroup and bind mounts of its
 * volumes. All three outlive k3s, and end with the pod or with a reboot.
 */
import { execFile, spawn } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { cgroupRoot, childCgroups } from '../../../src/host/base/cgroups.ts'
import { readTextOrNull } from '../../../src/host/base/files/read.ts'
import type { HttpsReply } from '../https-client.ts'
import { goErrorText, log } from '../log.ts'
import { Claim, isBound, isReady, isTerminating, matching, nodeOf, ShellPod, Volume } from './schemas.ts'

const run = promisify(execFile)

const PODS = '/run/fake-kubelet/pods'

/** The shim waits for its container, which is the command after the shim's own four arguments. */
const SHIM = 'shift 4; "$@"; echo $? >exit-code'
/** Enters a cgroup, and bind-mounts pairs of paths up to `--`. The command follows. */
const CONTAINER = `echo 0 >"$0/cgroup.procs"
  while [ "$1" != -- ]; do mount --bind "$1" "$2"; shift 2; done
  shift; exec "$@"`

type Api = (method: string, path: string, body?: object) => Promise<HttpsReply>

/** Makes the node's containers match its pods. When this returns, no container of a terminating pod runs. */
export async function syncContainers(node: string, pods: readonly unknown[], api: Api): Promise<void> {
  const wanted = matching(ShellPod, pods).filter((pod) => !isTerminating(pod))
  for (const uid of existsSync(PODS) ? readdirSync(PODS) : [])
    if (!wanted.some(({ metadata }) => metadata.uid === uid)) await removePod(uid)

  for (const pod of wanted)
    await syncPod(node, pod, api).catch((error: unknown) =>
      log('error', `Error syncing pod ${pod.metadata.name}: ${goErrorText(error)}`),
    )
}

/** Restarts the containers of pods whose volumes are already mounted, which needs no API server. */
export function restartContainers(pods: readonly unknown[]): void {
  for (const pod of matching(ShellPod, pods)) {
    const { metadata, spec } = pod
    if (isTerminating(pod) || spec.restartPolicy === 'Never' || isRunning(metadata.uid)) continue

    const mountPoints = mountPointsOf(metadata.uid)
    const isMounted = spec.volumes.every(({ name }) => mountPoints.includes(mountPointOf(metadata.uid, name)))
    if (isMounted && existsSync(join(PODS, metadata.uid))) startContainer(pod)
  }
}

async function syncPod(node: string, pod: ShellPod, api: Api): Promise<void> {
  const { namespace, name, uid } = pod.metadata
  if (pod.status.phase === 'Succeeded' || pod.status.phase === 'Failed') return
  const report = (phase: string, ready: boolean) =>
    api('PATCH', `/api/v1/namespaces/${namespace}/pods/${name}/status`, statusOf(pod, phase, ready))

  if (!isRunning(uid)) {
    const exitCode = readTextOrNull(join(PODS, uid, 'exit-code'))
    if (exitCode !== null && pod.spec.restartPolicy === 'Never') {
      await report(Number(exitCode) === 0 ? 'Succeeded' : 'Failed', false)
      return
    }
    if (isReady(pod)) await report('Running', false)
    // The kubelet creates a pod's cgroup before it waits for the volumes.
    mkdirSync(cgroupOf(uid), { recursive: true })
    mkdirSync(join(PODS, uid), { recursive: true })
    await mountVolumes(node, pod, api)
    startContainer(pod)
  }
  if (!isReady(pod)) await report('Running', true)
}

function statusOf({ metadata, spec }: ShellPod, phase: string, ready: boolean): object {
  const now = new Date().toISOString()
  const [{ name, image }] = spec.containers
  const state = ready ? { running: { startedAt: now } } : { waiting: { reason: 'ContainerCreating' } }
  return {
    status: {
      phase,
      conditions: [{ type: 'Ready', status: ready ? 'True' : 'False', lastTransitionTime: now }],
      containerStatuses: [{ name, image, ready, state, containerID: `containerd://${metadata.uid}` }],
    },
  }
}

const mountPointOf = (uid: string, volume: string): string => join(PODS, uid, 'volumes', volume)
const cgroupOf = (uid: string): string => join(cgroupRoot('freezer'), 'kubepods', `pod${uid}`)

const mountPointsOf = (uid: string): string[] =>
  readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .flatMap((line) => line.split(' ')[1] ?? [])
    .filter((path) => path.startsWith(`${join(PODS, uid)}/`))

/** A volume stays mounted when its container restarts, so the pod keeps a directory that has been renamed since. */
async function mountVolumes(node: string, { metadata, spec }: ShellPod, api: Api): Promise<void> {
  const read = async (path: string): Promise<unknown> => {
    const { status, text } = await api('GET', `/api/v1/${path}`)
    if (status !== 200) throw new Error(text)
    return JSON.parse(text)
  }

  for (const { name, persistentVolumeClaim } of spec.volumes) {
    const mountPoint = mountPointOf(metadata.uid, name)
    if (mountPointsOf(metadata.uid).includes(mountPoint)) continue

    const { claimName } = persistentVolumeClaim
    const claim = Claim.parse(
      await read(`namespaces/${metadata.namespace}/persistentvolumeclaims/${claimName}`),
    )
    const volume = Volume.parse(await read(`persistentvolumes/${claim.spec.volumeName}`))
    const { path } = volume.spec.local
    if (!isBound(claim, volume)) throw new Error(`PVC ${claimName} is not bound`)
    if (nodeOf(volume) !== node) throw new Error('MountVolume.NodeAffinity check failed')
    if (!existsSync(path)) throw new Error(`path "${path}" does not exist`)

    mkdirSync(mountPoint, { recursive: true })
    await run('mount', ['--bind', path, mountPoint])
  }
}

function startContainer({ metadata: { uid }, spec }: ShellPod): void {
  const directory = join(PODS, uid)
  rmSync(join(directory, 'exit-code'), { force: true })

  const [{ command, volumeMounts }] = spec.containers
  const mounts = volumeMounts.flatMap(({ name, mountPath }) => [mountPointOf(uid, name), mountPath])
  const container = ['unshare', '--mount', 'sh', '-ec', CONTAINER, cgroupOf(uid), ...mounts, '--', ...command]
  const shim = spawn('bash', ['-c', SHIM, 'shim', '-namespace', 'k8s.io', '-id', uid, ...container], {
    argv0: 'containerd-shim-runc-v2',
    cwd: directory,
    detached: true,
    stdio: 'ignore',
  })
  shim.unref()
  writeFileSync(join(directory, 'shim.pid'), String(shim.pid))
}

function isRunning(uid: string): boolean {
  const pid = readTextOrNull(join(PODS, uid, 'shim.pid'))
  return pid !== null && readTextOrNull(`/proc/${pid}/cmdline`)?.includes(uid) === true
}

async function removePod(uid: string): Promise<void> {
  const processes = (): string[] => readTextOrNull(join(cgroupOf(uid), 'cgroup.procs'))?.match(/\d+/g) ?? []
  while (isRunning(uid) || processes().length > 0) {
    // A process may have exited meanwhile.
    await run('sh', ['-c', 'kill -KILL "$@" || true', 'sh', ...processes()])
    await sleep(50)
  }

  for (const mountPoint of mountPointsOf(uid)) await run('umount', [mountPoint])
  // Like the kubelet, remove any child cgroups too.
  for (const child of await childCgroups(cgroupOf(uid))) rmdirSync(child)
  if (existsSync(cgroupOf(uid))) rmdirSync(cgroupOf(uid))
  rmSync(join(PODS, uid), { recursive: true })
}
