/**
 * Runs real service managers on lab machines. OpenRC is unpacked from Debian's packages. The host's systemd binary runs
 * as PID 1 in separate namespaces and a separate cgroup, with the units that would change the host masked.
 */
import { chmodSync, cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { execa } from 'execa'
import type { Lab } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import type { K3sMachine } from './machines.ts'

/** A lab machine, which need not have k3s. */
export type ServiceMachine = Pick<K3sMachine, 'host' | 'until'>

export interface LabServiceManager {
  /** Returns the command prefix that enters the service manager's namespaces. */
  within(): readonly string[]
  boot(machine: ServiceMachine): Promise<void>
  /** Whether the k3s service starts at boot. */
  isEnabled(machine: ServiceMachine): Promise<boolean>
  /** Starts the k3s service as a boot does, without waiting for it. */
  startUnit(machine: ServiceMachine): void
  stopUnit(machine: ServiceMachine): Promise<void>
  end(): Promise<void>
}

async function shell(machine: ServiceMachine, script: string): Promise<string> {
  const { exitCode, stdout, stderr } = await machine.host.exec(['sh', '-ec', script])
  if (exitCode !== 0) throw new Error(`${script}: ${stdout} ${stderr}`)
  return stdout
}

/** Replaces OpenRC's init, and declares that the network is already up. */
const OPENRC_BOOT = `
mount -t overlay overlay -o lowerdir=${SHARED_PATH}/openrc/usr:/usr /usr
cp -a ${SHARED_PATH}/openrc/etc/. /etc/
mkdir -p /etc/insserv.conf.d /etc/runlevels/default
touch /etc/insserv.conf
echo 'rc_provide="net dns"' >>/etc/rc.conf
for state in starting started stopping inactive wasinactive failed hotplugged daemons options exclusive scheduled init.d tmp
do mkdir -p /run/openrc/$state
done
echo default >/run/openrc/softlevel
`

export async function openrcManager(lab: Lab): Promise<LabServiceManager> {
  await unpackOpenrc(join(lab.directory, 'shared/openrc'))
  return {
    within: () => [],
    boot: async (machine) => void (await shell(machine, OPENRC_BOOT)),
    isEnabled: async (machine) => /^\s*k3s\s/m.test(await shell(machine, 'rc-update show default')),
    startUnit: ({ host }) => void host.spawn(['rc-service', 'k3s', 'start']),
    stopUnit: async (machine) => void (await shell(machine, 'rc-service k3s stop')),
    end: async () => undefined,
  }
}

/** Unpacks OpenRC. /bin, /sbin and /lib are symlinks into /usr, so one overlay on /usr covers them all. */
async function unpackOpenrc(into: string): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-openrc-'))
  try {
    // apt downloads as an unprivileged user.
    chmodSync(scratch, 0o777)
    await execa('apt-get', ['download', 'openrc', 'librc1', 'libeinfo1'], { cwd: scratch })
    const root = join(scratch, 'root')
    for (const name of readdirSync(scratch).filter((each) => each.endsWith('.deb')))
      await execa('dpkg', ['-x', join(scratch, name), root])
    for (const directory of ['bin', 'sbin', 'lib', 'usr', 'etc']) {
      const from = join(root, directory)
      const to = join(into, ['usr', 'etc'].includes(directory) ? directory : `usr/${directory}`)
      mkdirSync(to, { recursive: true })
      if (existsSync(from)) cpSync(from, to, { recursive: true, verbatimSymlinks: true })
    }
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

/** Masks the units that would load modules, set sysctls or clear directories on the host. */
const SYSTEMD_UNITS = `
rm -rf /etc/systemd/system
mkdir -p /etc/systemd/system
for directory in /usr/lib/systemd/system/*.wants; do
  for unit in $(ls $directory); do
    case $unit in
      systemd-journald*) ;;
      *.target) ;;
      *) ln -sf /dev/null /etc/systemd/system/$unit ;;
    esac
  done
done
: >/etc/fstab
printf '[Unit]\\nDefaultDependencies=no\\nWants=systemd-journald.service\\n' >/etc/systemd/system/lab.target
`

/** Replaces the lab machine's cgroup mounts with that of the new cgroup namespace, and starts systemd. */
const SYSTEMD_INIT = [
  'mount --make-rprivate /',
  '! mountpoint -q /sys/fs/cgroup || umount --lazy /sys/fs/cgroup',
  'mount -t cgroup2 cgroup2 /sys/fs/cgroup',
  'export container=lab',
  'exec /usr/lib/systemd/systemd --system --unit=lab.target',
].join('\n')

export function systemdManager(lab: Lab): LabServiceManager {
  const cgroup = `muster-${basename(lab.directory)}`
  const first = `
mkdir -p /run/cgroup
mount -t cgroup2 cgroup2 /run/cgroup
mkdir -p /run/cgroup/${cgroup}
echo $$ >/run/cgroup/${cgroup}/cgroup.procs
umount /run/cgroup
exec unshare --mount --pid --cgroup --fork --kill-child --mount-proc sh -ec '${SYSTEMD_INIT}'
`
  let within: readonly string[] = []
  const run = (machine: ServiceMachine, ...argv: string[]) => machine.host.exec([...within, ...argv])
  return {
    within: () => within,
    async boot(machine) {
      await shell(machine, SYSTEMD_UNITS)
      machine.host.spawn(['sh', '-ec', first])
      await machine.until('systemd runs', async () => {
        const { stdout } = await machine.host.exec(['pgrep', '--exact', 'systemd'])
        const pid = stdout.trim()
        within = ['nsenter', '--target', pid, '--pid', '--mount', '--cgroup', '--']
        return (
          pid !== '' && (await run(machine, 'systemctl', 'is-system-running')).stdout.trim() === 'running'
        )
      })
    },
    isEnabled: async (machine) =>
      (await run(machine, 'systemctl', 'is-enabled', 'k3s.service')).stdout.trim() === 'enabled',
    startUnit: (machine) =>
      void machine.host.spawn([...within, 'systemctl', 'start', '--no-block', 'k3s.service']),
    stopUnit: async (machine) => void (await run(machine, 'systemctl', 'stop', 'k3s.service')),
    async end() {
      const script = `mount -t cgroup2 cgroup2 /mnt && find /mnt/${cgroup} -depth -type d -exec rmdir {} ';'`
      await execa('unshare', ['--mount', 'sh', '-c', script], { reject: false })
    },
  }
}
