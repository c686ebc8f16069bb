/**
 * Runs a system's real update programs from a root file system that an environment variable names (test/README.md).
 * Each boot is a new set of private namespaces. The machine has no route, no CAP_SYS_BOOT, a read-only /sys, and no
 * block devices except its own loop devices. Requires root.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdtempSync, openSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import { ToolEngine } from '../../../../src/host/os/engines/tool-engine.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, systemShell } from '../../../../src/host/os/shell.ts'
import type { SlotEngine } from '../../../../src/host/os/slot-engine.ts'

export interface BootScripts {
  /**
   * Mounts the machine's root file system at $ROOT, using the host's programs. $LOWER is the root file system with the
   * real programs, and $LAB the machine's directory. The default is an overlay that persists across boots.
   */
  readonly mountRoot?: string
  /** Runs inside the machine before the boot completes. It may leave daemons running in the background. */
  readonly init?: string
  /** Runs after `init` as process 1. It must print `booted`, and end when its stdin is closed. */
  readonly firstProcess?: string
}

const ENV = { PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root' }
const NAMESPACES = ['--mount', '--net', '--uts', '--ipc', '--pid']
const UNPRIVILEGED = ['setpriv', '--bounding-set=-sys_boot,-sys_time,-sys_module', '--inh-caps=-all']

export const OVERLAY = `
mkdir -p "$LAB/upper" "$LAB/work"
mount -t overlay -o "lowerdir=$LOWER,upperdir=$LAB/upper,workdir=$LAB/work" none "$ROOT"`

const ENTER_ROOT = `
ip link set lo up
cd "$ROOT"
mkdir -p lab proc sys dev run
mount --bind "$LAB" lab
mount -t proc none proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro none sys
mount -t tmpfs none run
mount -t tmpfs -o mode=755 none dev
for name in null zero full random urandom tty; do cp -a /dev/$name dev/; done
ln -s /proc/self/fd dev/fd
ln -s fd/0 dev/stdin; ln -s fd/1 dev/stdout; ln -s fd/2 dev/stderr
mkdir dev/shm
for disk in $DISKS; do
  for numbers in /sys/block/$disk/dev /sys/block/$disk/$disk*/dev; do
    [ ! -e $numbers ] || mknod dev/$(basename $(dirname $numbers)) b $(tr : ' ' <$numbers)
  done
done
cat /proc/sys/kernel/random/uuid >run/boot-id
mount --bind run/boot-id proc/sys/kernel/random/boot_id
mkdir run/host
pivot_root . run/host
cd /
umount -l /run/host
exec ${UNPRIVILEGED.join(' ')} sh -ec "$INIT"`

/** Reports the end of the boot. The first process then waits until the test closes its stdin or dies. */
const STAY_UP = `
echo booted
read line`

export class RealMachine {
  /** A scratch directory on the host, which is /lab inside the machine. */
  readonly directory = mkdtempSync(join(tmpdir(), 'muster-real-'))
  readonly record = join(this.directory, 'slots.json')
  readonly #root: string
  readonly #host = systemShell({ env: ENV, markerDirectory: this.directory })
  readonly #disks: string[] = []
  #running: ChildProcess | null = null

  /** @param root the root file system with the real programs, which is never written */
  constructor(root: string) {
    this.#root = root
  }

  readonly shell: Shell = {
    run: async (program, args, options) => {
      const target = ['--target', String(this.#firstProcess()), ...NAMESPACES, '--root', '--wd']
      return await this.#host.run('nsenter', [...target, ...UNPRIVILEGED, program, ...args], options)
    },
    read: async (path) => {
      const { exitCode, stdout } = await this.shell.run('cat', [path])
      return exitCode === 0 ? stdout : null
    },
    writeMarker: async (name, text) => void (await this.sh('printf %s "$1" >"/run/note-$0"', name, text)),
    readMarker: (name) => this.shell.read(`/run/note-${name}`),
    has: async (program) => (await this.shell.run('sh', ['-c', 'command -v "$0"', program])).exitCode === 0,
  }

  get isRunning(): boolean {
    return this.#running?.exitCode === null && this.#running.signalCode === null
  }

  /** Runs a script inside the machine, and returns its stdout. Throws if a command fails. */
  sh(script: string, ...args: readonly string[]): Promise<string> {
    return runOrThrow(this.shell, 'sh', ['-ec', script, ...args], { timeoutMs: STAGE_TIMEOUT_MS })
  }

  /** Creates an empty disk, and returns its loop device. The disk and its partitions appear at the next boot. */
  addDisk(bytes: number): string {
    const image = join(this.directory, `disk-${this.#disks.length}.img`)
    writeFileSync(image, '')
    truncateSync(image, bytes)
    const device = execFileSync('losetup', ['--find', '--show', '--partscan', image], { encoding: 'utf8' })
    this.#disks.push(device.trim())
    return device.trim()
  }

  /** Boots the machine. If it is running, its processes are killed first. */
  async start({ mountRoot = OVERLAY, init = '', firstProcess = STAY_UP }: BootScripts = {}): Promise<void> {
    await this.stop()
    const logPath = join(this.directory, 'boot.log')
    const log = openSync(logPath, 'w')
    const script = `mkdir -p "$ROOT"\n${mountRoot}\n${ENTER_ROOT}`
    const child = spawn('unshare', [...NAMESPACES, '--fork', '--kill-child', 'sh', '-ec', script], {
      stdio: ['pipe', 'pipe', log],
      env: {
        ...ENV,
        LOWER: this.#root,
        LAB: this.directory,
        ROOT: join(this.directory, 'root'),
        DISKS: this.#disks.map((device) => device.replace('/dev/', '')).join(' '),
        INIT: `{\n:\n${init}\n} </dev/null >&2\n${firstProcess}`,
      },
    })
    closeSync(log)

    await new Promise<void>((resolve, reject) => {
      child.stdout?.on('data', (data: Buffer) => data.includes('booted\n') && resolve())
      child.on('error', reject)
      child.on('exit', () => reject(new Error(`the machine did not boot: ${readFileSync(logPath, 'utf8')}`)))
    })
    this.#running = child
  }

  /** Ends the machine's first process, which makes the kernel kill all others. */
  async stop(): Promise<void> {
    const child = this.#running
    this.#running = null
    if (child === null || child.exitCode !== null || child.signalCode !== null) return
    child.stdin?.end()
    await once(child, 'exit')
  }

  engine(tool: SlotTool): SlotEngine {
    const bootId = async (): Promise<string> => (await this.sh('cat /proc/sys/kernel/random/boot_id')).trim()
    return new ToolEngine({ tool, path: this.record, bootId })
  }

  async remove(): Promise<void> {
    await this.stop()
    for (const device of this.#disks.splice(0)) execFileSync('losetup', ['--detach', device])
    await rm(this.directory, { recursive: true, force: true })
  }

  /** Returns the host's ID of the machine's first process. Throws if the machine is down, so nothing runs on the host. */
  #firstProcess(): number {
    const pid = this.#running?.pid
    const first = pid === undefined ? 0 : Number(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'))
    if (!(first > 0)) throw new Error('the machine is not running')
    return first
  }
}
