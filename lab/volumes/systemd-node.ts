/**
 * A node with systemd, cgroup v2 and runc's systemd cgroup driver, on which the test acts as the kubelet. It runs in its
 * own namespaces and below its own cgroup, so it also works on a cgroup v1 host that has an empty v2 hierarchy.
 */
import { randomUUID } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { staticBusybox } from '../machines/busybox.ts'
import { until } from '../machines/until.ts'
import { freezerHierarchies } from './fence-rig.ts'

const SOURCE = join(import.meta.dirname, '../../src')
const IN_CGROUP = 'echo $$ >"$0/cgroup.procs" && exec "$@"'
/** runc finds the user instance of systemd at the system instance's socket. */
const INIT = `
  mount -t tmpfs run /run
  mount --bind "$0" /sys/fs/cgroup
  mount --make-rshared /
  mkdir -p /run/systemd/system "$XDG_RUNTIME_DIR" .config/systemd/user rootfs/bin rootfs/proc rootfs/dev rootfs/data
  ln -s "$XDG_RUNTIME_DIR/systemd/private" /run/systemd/private
  cp "$1" rootfs/bin/busybox
  rootfs/bin/busybox --install -s rootfs/bin
  echo '[Unit]' >.config/systemd/user/empty.target
  /lib/systemd/systemd --user --unit=empty.target --log-target=null &
  until systemctl --user is-active --quiet empty.target; do sleep 0.05; done
  echo ready
  wait`

export interface DaemonOptions {
  /** Gives the daemon no programs except BusyBox's. */
  readonly hasOnlyBusybox?: boolean
  /** Gives the daemon its own mount namespace, as systemd's sandboxing options do. */
  readonly isSandboxed?: boolean
}

export async function startSystemdNode() {
  const hierarchy = freezerHierarchies().find(({ version }) => version === 'v2')?.hierarchy
  if (hierarchy === undefined) throw new Error('this computer has no cgroup v2 hierarchy')

  await using undo = new AsyncDisposableStack()
  const scratch = mkdtempSync(join(tmpdir(), 'muster-systemd-'))
  undo.defer(() => rmSync(scratch, { recursive: true }))
  const cgroup = join(hierarchy, `muster-test-${randomUUID()}`)
  mkdirSync(cgroup)
  undo.defer(async () => {
    const removeCgroups = () => execa('find', [cgroup, '-depth', '-type', 'd', '-exec', 'rmdir', '{}', '+'])
    await until('the node has ended', removeCgroups)
  })

  const env = { PATH: process.env.PATH, HOME: scratch, XDG_RUNTIME_DIR: '/run/user/0' }
  const options = { cwd: scratch, env, extendEnv: false, stdin: 'ignore' } as const
  const unshare = 'unshare --mount --pid --cgroup --net --fork --kill-child --mount-proc'.split(' ')
  const init = execa(
    'sh',
    ['-c', IN_CGROUP, cgroup, ...unshare, 'sh', '-ec', INIT, cgroup, staticBusybox()],
    {
      ...options,
      reject: false,
    },
  )
  undo.defer(async () => {
    init.kill('SIGKILL')
    await init
  })
  if ((await init[Symbol.asyncIterator]().next()).done) throw new Error((await init).stderr)

  const namespaces = ['mnt', 'cgroup', 'net'].map(
    (name) => `--${name.replace('mnt', 'mount')}=/proc/${init.pid}/ns/${name}`,
  )
  const nsenter = [
    'nsenter',
    ...namespaces,
    `--pid=/proc/${init.pid}/ns/pid_for_children`,
    `--wdns=${scratch}`,
  ]
  const run = async (command: readonly string[]): Promise<string> =>
    (await execa('sh', ['-c', IN_CGROUP, join(cgroup, 'init.scope'), ...nsenter, ...command], options)).stdout
  const sh = (script: string): Promise<string> => run(['sh', '-ec', script])
  /** Containers inherit runc's output, so it must not be a pipe. Returns whether runc succeeded. */
  const runc = async (args: string): Promise<boolean> =>
    (await sh(`runc --systemd-cgroup ${args} >>runc.log 2>&1 && echo ok || true`)) === 'ok'

  /** Mounts a new volume for a new pod, as the kubelet mounts a `local` PersistentVolume. */
  async function createPod() {
    const uid = randomUUID()
    const path = join(scratch, `volume-${uid}`)
    const mountPoint = join(scratch, 'pods', uid, 'volumes/kubernetes.io~local-volume/till')
    // The hard link lets the test read the writes wherever the volume is.
    await sh(`mkdir -p ${path} ${mountPoint}; mount --bind ${path} ${mountPoint}
      touch ${path}/log; ln ${path}/log ${uid}.log`)

    /** Creates a container that, once started, keeps appending its name to a file. Returns whether that succeeded. */
    function create(name: string): Promise<boolean> {
      const script = `while :; do echo ${name} >>/data/log; busybox usleep 20000; done`
      const config = {
        ociVersion: '1.0.2',
        root: { path: join(scratch, 'rootfs') },
        process: {
          cwd: '/',
          env: ['PATH=/bin'],
          user: { uid: 0, gid: 0 },
          args: ['busybox', 'sh', '-c', script],
        },
        mounts: [
          { destination: '/proc', type: 'proc' },
          { destination: '/dev', type: 'tmpfs' },
          { destination: '/data', source: mountPoint, options: ['rbind', 'rprivate', 'rw'] },
        ],
        linux: {
          cgroupsPath: `kubepods-pod${uid.replaceAll('-', '_')}.slice:cri-containerd:${name}-${uid}`,
          namespaces: [{ type: 'mount' }, { type: 'pid' }],
        },
      }
      mkdirSync(join(scratch, `${name}-${uid}`))
      writeFileSync(join(scratch, `${name}-${uid}/config.json`), JSON.stringify(config))
      return runc(`create --bundle ${name}-${uid} ${name}-${uid}`)
    }
    const start = (name: string): Promise<boolean> => runc(`start ${name}-${uid}`)

    return {
      path,
      create,
      start,
      run: async (name: string): Promise<boolean> => (await create(name)) && (await start(name)),
      /** Makes systemd stop a container, which also thaws its pod in systemd 252.4 to 255. */
      stop: (name: string) =>
        sh(`systemctl --user stop --no-block cri-containerd-${name}-${uid}.scope || true`),
      writes: (): string => readFileSync(join(scratch, `${uid}.log`), 'utf8'),

      /** Runs JavaScript as a short-lived daemon, which can use `fence`, `id`, `paths` and `renameVolume`. */
      daemon(code: string, { hasOnlyBusybox = false, isSandboxed = false }: DaemonOptions = {}) {
        const script = `
          import { renameVolume } from '${SOURCE}/features/volumes/machine/fenced-path.ts'
          import { Fence } from '${SOURCE}/features/volumes/standby/fence.ts'
          import { SYSTEM_CLOCK } from '${SOURCE}/host/base/clock.ts'
          const fence = new Fence('${scratch}/fences-${uid}', '/sys/fs/cgroup', SYSTEM_CLOCK)
          const id = '${uid}', paths = ['${path}']
          ${code}`
        return run([
          ...(isSandboxed ? ['unshare', '--mount', '--propagation=slave'] : []),
          ...(hasOnlyBusybox ? ['env', `PATH=${scratch}/rootfs/bin`] : []),
          ...[process.execPath, '--input-type=module', '--eval', script],
        ])
      },
    }
  }

  const cleanup = undo.move()
  return { createPod, [Symbol.asyncDispose]: () => cleanup.disposeAsync() }
}
