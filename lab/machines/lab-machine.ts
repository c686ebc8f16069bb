/**
 * One lab machine, built from namespaces. Its init reads a pipe from the lab process, so even SIGKILL of the lab
 * removes the machine with all its processes, mounts and interfaces.
 */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorCode } from '../../src/core/base/error-text.ts'
import { type Cgroups, createCgroups, type Limits } from './cgroups.ts'
import { until } from './until.ts'

export interface MachineOptions {
  readonly hostName: string
  /** The directory on the test host that holds the machine's persistent files. */
  readonly directory: string
  /** A directory on the test host that all machines see read-only as {@link SHARED_PATH}. */
  readonly shared: string
  /**
   * Directories that are private to the machine and stored on its disk, for programs with fixed paths such as
   * /etc/rancher. /etc is an overlay on the test host's /etc. Other directories start empty, because containerd cannot
   * put an overlay on an overlay.
   */
  readonly ownDirectories?: readonly string[]
}

/** Whether the kernel has time namespaces (Linux 5.6). Without them, all machines share the host's uptime. */
const HAS_TIME = existsSync('/proc/self/ns/time')

/** The read-only directory with the configuration and programs that all machines share. */
export const SHARED_PATH = '/run/lab/shared'
/** The mount point of the machine's persistent disk. */
export const DISK_PATH = '/run/lab/disk'

export interface LabMachine {
  /** The PID of the machine's init on the test host. */
  readonly pid: number
  /** Wraps a command line to run on the machine. */
  inside(argv: readonly string[]): [string, ...string[]]
  boostCpu(): void
  limit(limits: Limits): void
  /** Translates a path on the machine to a path on the test host. */
  outside(path: string): string
  /** Keeps the machine running after the lab's process exits. */
  keep(): void
  /** Stops all processes of the machine. Unlike in a frozen cgroup, they can still be killed with the lab. */
  freeze(): void
  kill(): Promise<void>
  /** Kills the machine synchronously, for exit handlers. */
  killNow(): void
}

/**
 * The last part of every init script. It disables netfilter for bridged frames, which dockerd enables. It then waits
 * until its stdin closes, or forever once it reads `keep`.
 */
export const INIT_SCRIPT = `
for knob in iptables ip6tables arptables; do
  file=/proc/sys/net/bridge/bridge-nf-call-$knob
  [ ! -w "$file" ] || echo 0 > "$file"
done
echo ready
while read -r word; do
  if [ "$word" = keep ]; then
    while :; do sleep 3600; done
  fi
done
`

/**
 * The machine's init script. A private /run isolates its sockets, including WireGuard's, and a private /sys shows
 * its own interfaces. Each machine gets its own machine-id and boot ID. muster writes /etc/hosts, so that file is a
 * copy unless the machine has its own /etc.
 */
const initScript = ({ mounts }: Cgroups): string => `
set -e
mount --make-rprivate /
# The disks of other machines came with the mount namespace. One may be gone by now.
cut -d ' ' -f 2 /proc/mounts | grep '/muster-lab-[^/]*/host-[0-9]*$' | grep -vxF "$2" | xargs -r umount -lc 2> /dev/null || true
hostname "$1"
mount -t sysfs sysfs /sys
${mounts}
mount -t tmpfs -o mode=755 tmpfs /run
[ -L /var/run ] || [ ! -d /var/run ] || mount --bind /run /var/run
mkdir -p /run/wireguard /run/lab/shared /run/lab/disk
for own in "\${@:4}"; do
  layer=$2/own/$(echo "$own" | tr / _)
  mkdir -p "$layer/upper" "$layer/work"
  if [ "$own" = /etc ]; then
    mount -t overlay overlay -o "lowerdir=$own,upperdir=$layer/upper,workdir=$layer/work" "$own"
  else
    mount --bind "$layer/upper" "$own"
  fi
done
cover() { [ ! -e "$2" ] || mount --bind "$1" "$2"; }
cover "$2/hostname" /etc/hostname
cover "$2/machine-id" /etc/machine-id
if ! mountpoint -q /etc; then
  [ -e "$2/hosts" ] || cp /etc/hosts "$2/hosts"
  cover "$2/hosts" /etc/hosts
fi
cover "$2/boot-id" /proc/sys/kernel/random/boot_id
cover "$2/product-uuid" /sys/class/dmi/id/product_uuid
mount --bind "$3" /run/lab/shared
mount -o remount,bind,ro /run/lab/shared
mount --bind "$2/disk" /run/lab/disk
ip link set lo up
${INIT_SCRIPT}
`

const OWN = ['--net', '--uts', '--ipc', '--mount', '--pid']

export const NSENTER_FLAGS = [...OWN, '--cgroup', ...(HAS_TIME ? ['--time'] : [])]

/** Creates the machine's namespaces and starts its init. Throws if kernel support or privileges are missing. */
export async function bootMachine(options: MachineOptions): Promise<LabMachine> {
  writeIdentity(options)
  const namespaces = [...OWN, '--mount-proc', ...uptimeFromNow()]
  const { hostName, directory, shared, ownDirectories = [] } = options
  const groups = createCgroups()
  const script = ['bash', '-c', initScript(groups), 'lab', hostName, directory, shared, ...ownDirectories]
  const [file, ...args] = groups.run(['unshare', ...namespaces, '--fork', '--kill-child', ...script])
  const parent = spawn(file, args, {
    stdio: ['pipe', 'pipe', 'pipe'],
    // Only the lab process gets Ctrl-C, so that it controls the clean-up.
    detached: true,
  })
  const output: string[] = []
  const gone = new Promise<void>((resolve) => {
    parent.once('error', (error) => {
      output.push(error.message)
      resolve()
    })
    parent.once('exit', () => resolve())
  })
  parent.stdin.on('error', () => undefined)
  parent.stderr.on('data', (chunk: Buffer) => output.push(chunk.toString()))
  const ready = new Promise<boolean>((resolve) => {
    parent.stdout.on('data', (chunk: Buffer) => {
      if (chunk.toString().includes('ready')) resolve(true)
    })
    void gone.then(() => resolve(false))
  })
  if (!(await ready) || parent.pid === undefined) {
    throw new Error(`cannot make the machine ${hostName}: ${output.join('').trim()}`)
  }
  const pid = await until(
    'the first process of a machine',
    () => childrenOf(childrenOf(parent.pid ?? 0)[0] ?? 0)[0],
    {
      timeoutMs: 60_000,
      everyMs: 5,
    },
  )
  parent.unref()
  for (const pipe of [parent.stdin, parent.stdout, parent.stderr]) {
    if ('unref' in pipe && typeof pipe.unref === 'function') pipe.unref()
  }

  const killNow = (): void => {
    // When init dies, the kernel kills all other processes in its PID namespace.
    if (parent.exitCode === null && parent.signalCode === null) signal(pid, 'SIGKILL')
    groups.thaw()
  }
  return {
    pid,
    inside: ([file, ...args]) => {
      if (file === undefined) throw new Error('no command')
      const target = ['--target', String(pid), ...NSENTER_FLAGS, '--wdns=/']
      // Without the shell, nsenter would stop itself for good when its child is paused.
      const within = ['sh', '-c', '"$@"; exit $?', 'sh', file, ...args]
      return groups.enter(['nsenter', ...target, '--no-fork', '--', ...within])
    },
    boostCpu: groups.boostCpu,
    limit: groups.limit,
    outside: (path) => `/proc/${pid}/root${path}`,
    keep: () => {
      parent.stdin.write('keep\n')
    },
    freeze: () => {
      // Skip the wrapper processes that are in the machine's cgroups, but outside its PID namespace.
      const depth = namespacePids(process.pid).length
      for (const each of groups.processes())
        if (each !== pid && namespacePids(each).length > depth) signal(each, 'SIGSTOP')
    },
    kill: async () => {
      // Keeps this process alive until the machine is gone.
      if (parent.exitCode === null && parent.signalCode === null) parent.ref()
      killNow()
      await gone
    },
    killNow,
  }
}

/** Returns unshare flags that start the machine's uptime at zero, because the trial boot timeout uses the uptime. */
function uptimeFromNow(): string[] {
  if (!HAS_TIME) return []
  const upSeconds = Math.floor(Number(readFileSync('/proc/uptime', 'utf8').split(' ')[0]))
  return ['--time', '--boottime', String(-upSeconds)]
}

/** Lists the children of a process, by their PIDs on the test host. */
export function childrenOf(pid: number): number[] {
  try {
    const text = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
    return text.trim().split(' ').filter(Boolean).map(Number)
  } catch {
    return []
  }
}

/**
 * Translates the machine's PIDs into the real host's. Finds processes in nested PID namespaces, too, by their
 * network namespace.
 */
export function outerPids(machinePid: number, inside: ReadonlySet<number>): number[] {
  const network = readlinkSync(`/proc/${machinePid}/ns/net`)
  const depth = namespacePids(machinePid).length - 1
  return readdirSync('/proc')
    .filter((entry) => /^[0-9]+$/.test(entry))
    .map(Number)
    .filter((pid) => {
      try {
        const number = namespacePids(pid)[depth]
        return number !== undefined && inside.has(number) && readlinkSync(`/proc/${pid}/ns/net`) === network
      } catch {
        return false
      }
    })
}

/** Returns the process's PID in each nested namespace, outermost first, or an empty list if it has exited. */
function namespacePids(pid: number): number[] {
  try {
    const numbers = /^NSpid:\s+(.*)$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]
    return (numbers ?? '').split(/\s+/).map(Number)
  } catch {
    return []
  }
}

/** Sends a signal, and ignores a process that has already exited. */
export function signal(pid: number, name: NodeJS.Signals): void {
  try {
    process.kill(pid, name)
  } catch (error) {
    if (errorCode(error) !== 'ESRCH') throw error
  }
}

/** Writes the machine's host name and IDs. As on a real machine, only the boot ID changes between boots. */
function writeIdentity({ directory, hostName }: MachineOptions): void {
  mkdirSync(join(directory, 'disk'), { recursive: true })
  const once = (name: string, text: string): void => {
    try {
      writeFileSync(join(directory, name), text, { flag: 'wx', mode: 0o444 })
    } catch (error) {
      if (errorCode(error) !== 'EEXIST') throw error
    }
  }
  once('machine-id', `${randomUUID().replaceAll('-', '')}\n`)
  once('product-uuid', `${randomUUID()}\n`)
  writeFileSync(join(directory, 'hostname'), `${hostName}\n`)
  writeFileSync(join(directory, 'boot-id'), `${randomUUID()}\n`)
}
