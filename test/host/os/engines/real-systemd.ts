/** A machine with real update programs whose first process is the root file system's own systemd. */
import { execFileSync } from 'node:child_process'
import { basename, join } from 'node:path'
import { beforeAll } from 'vitest'
import { until } from '../../../../lab/machines/until.ts'
import type { TestMachine } from '../slot-engine.ts'
import { type BootScripts, RealMachine } from './real-machine.ts'

const DISK_BYTES = 4 * 2 ** 30
const BOOT_MS = 600_000
/** How often a machine may reboot by itself in a row, as it does when a health check fails. */
const REBOOTS_MAX = 8

/** Masks the units that would act on the host's kernel. In a container, systemd reboots by exiting. */
const START_SYSTEMD = `
mount -t cgroup2 none /sys/fs/cgroup
mkdir -p /run/systemd/system.control /run/systemd/system-generators
for unit in systemd-binfmt systemd-modules-load systemd-sysctl systemd-random-seed systemd-remount-fs systemd-udevd \\
  systemd-udev-trigger systemd-firstboot systemd-pstore console-getty
do ln -s /dev/null /run/systemd/system.control/$unit.service
done
ln -s /dev/null /run/systemd/system-generators/systemd-gpt-auto-generator
mount --bind /dev/null /proc/cmdline
mount --make-rshared /
exec 3<&0
(read line <&3 || echo 1 >/sys/fs/cgroup/cgroup.kill) &
echo booted
exec env -i container=lab /usr/lib/systemd/systemd 3<&- </dev/null >&2`

const REMOVE_CGROUP = `
[ -d "$0" ] || exit 0
echo 1 >"$0/cgroup.kill"
while grep -qx 'populated 1' "$0/cgroup.events"; do sleep 0.05; done
find "$0" -depth -type d -exec rmdir {} +`

/**
 * Installs a system on a disk once for the test file, and returns a function that boots a new machine from a copy.
 * @param script runs in the root file system with the real programs, and gets the disk as $0
 */
export function useInstalledSystem<Machine extends TestMachine>(
  root: string,
  script: string,
  make: (installer: RealMachine) => Machine,
): () => Promise<Machine> {
  let installer: RealMachine
  beforeAll(() => {
    installer = new RealMachine(root)
    return () => installer.remove()
  })
  beforeAll(async () => {
    const disk = installer.addDisk(DISK_BYTES)
    await installer.start()
    await installer.sh(script, disk)
    await installer.stop()
  }, 3 * BOOT_MS)

  return async () => {
    const machine = make(installer)
    await machine.boot().catch(async (error: unknown) => {
      await machine.remove?.()
      throw error
    })
    return machine
  }
}

export class SystemdMachine extends RealMachine {
  readonly #cgroup = join(
    execFileSync('findmnt', ['-fno', 'TARGET', '-t', 'cgroup2'], { encoding: 'utf8' }).trim(),
    basename(this.directory),
  )
  #isRemoved = false

  copyDisk(installer: RealMachine): void {
    const [image, disk] = [join(installer.directory, 'disk-0.img'), this.addDisk(DISK_BYTES)]
    execFileSync('dd', [`if=${image}`, `of=${disk}`, 'bs=1M', 'conv=sparse,fsync', 'status=none'])
  }

  /** Boots the machine, after a clean shutdown if systemd runs. Waits until a boot finishes without another reboot. */
  async boot({ mountRoot, init = '' }: BootScripts & { readonly mountRoot: string }): Promise<void> {
    if (this.isRunning) {
      await this.shell.run('systemctl', ['reboot'])
      await until('the machine is off', () => !this.isRunning, { timeoutMs: BOOT_MS })
    }

    for (let boots = 0; boots < REBOOTS_MAX; boots++) {
      // A test that has timed out removes its machine, which looks like a reboot.
      if (this.#isRemoved) throw new Error('the machine was removed')
      await this.start({
        mountRoot: `mkdir ${this.#cgroup}\necho 0 >${this.#cgroup}/cgroup.procs\n${mountRoot}`,
        init,
        firstProcess: `exec unshare --cgroup sh -ec '${START_SYSTEMD}'`,
      })
      if ((await until('the boot ends', () => this.#state(), { timeoutMs: BOOT_MS })) === 'up') return
    }
    throw new Error('the machine keeps rebooting')
  }

  override async stop(): Promise<void> {
    execFileSync('sh', ['-ec', REMOVE_CGROUP, this.#cgroup])
    await super.stop()
  }

  override async remove(): Promise<void> {
    this.#isRemoved = true
    await super.remove()
  }

  async #state(): Promise<'up' | 'off' | null> {
    if (!this.isRunning) return 'off'
    const { stdout } = await this.shell.run('systemctl', ['is-system-running', '--wait'])
    return /^(running|degraded|maintenance)$/m.test(stdout) ? 'up' : null
  }
}
