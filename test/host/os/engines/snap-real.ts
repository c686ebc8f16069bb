/**
 * Runs the real snapd briefly, as on Ubuntu Core 20 or later, and records the output of a few `snap` commands. In
 * snapd's state, a kernel refresh is pending and the previous refresh was rolled back. snapd runs in a chroot with its
 * own network and PID namespaces, so it exits when the script does.
 */
import { execFileSync } from 'node:child_process'
import type { Shell } from '../../../../src/host/os/shell.ts'

const ROLLED_BACK = 'cannot finish pc-kernel installation, there was a rollback across reboot'

function stateAt(now: string): string {
  const common = { clean: true, 'spawn-time': now, 'ready-time': now }
  const sequence = ['1', '2'].map((revision) => ({ name: 'pc-kernel', revision, channel: '22/stable' }))
  const kernel = { type: 'kernel', sequence, active: true, current: '2', channel: '22/stable' }
  const change = { id: '1', kind: 'refresh-snap', summary: 'Refresh "pc-kernel" snap', status: 0 }
  // In snapd's state file, status 9 means that the task failed.
  const task = { id: '1', kind: 'auto-connect', summary: 'Automatically connect', status: 9, change: '1' }
  return JSON.stringify({
    data: { 'patch-level': 6, 'patch-sublevel': 3, seeded: true, snaps: { 'pc-kernel': kernel } },
    changes: { 1: { ...common, ...change, 'task-ids': ['1'] } },
    tasks: { 1: { ...common, ...task, log: [`${now} ERROR ${ROLLED_BACK}`] } },
    'last-change-id': 1,
    'last-task-id': 1,
    'last-lane-id': 0,
  })
}

const QUERIES = ['list --all', 'debug boot-vars', 'changes', 'change 1']

const PREPARE = `set -e
mount -t tmpfs none /run
mkdir /run/upper /run/work /run/root
mount -t overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work none /run/root
cp -r "$0/usr/lib/snapd" /run/root/usr/lib/
cp "$0/usr/bin/snap" /run/root/usr/bin/
cd /run/root
mount -t proc none proc
mount --rbind /dev dev
mount -t tmpfs none run
rm -f etc/os-release
echo ID=ubuntu-core >etc/os-release
for each in systemctl udevadm apparmor_parser; do rm -f usr/bin/$each usr/sbin/$each; ln -s true usr/bin/$each; done
mkdir -p boot/grub var/lib/snapd/snaps
echo mode=run >var/lib/snapd/modeenv
echo "$1" >var/lib/snapd/state.json
echo '#' >boot/grub/grub.cfg
for each in 1 2; do
  mkdir -p snap/pc-kernel/$each/meta
  echo x >var/lib/snapd/snaps/pc-kernel_$each.snap
  printf 'name: pc-kernel\\nversion: v%s\\ntype: kernel\\n' $each >snap/pc-kernel/$each/meta/snap.yaml
done
exec chroot . /bin/sh -c "$2"`

const ASK = `snap debug set-boot-vars kernel_status=try >&2
/usr/lib/snapd/snapd >&2 &
until snap changes >/dev/null 2>&1; do sleep 0.1; done
${QUERIES.map((query) => `snap ${query}; printf '\\0'`).join('\n')}`

/** @param unpacked the directory into which Debian's snapd package was extracted */
export function realSnap(unpacked: string): Shell {
  const namespaces = ['--mount', '--net', '--pid', '--fork', '--kill-child']
  const state = stateAt(new Date().toISOString())
  const output = execFileSync('unshare', [...namespaces, 'sh', '-c', PREPARE, unpacked, state, ASK], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'ignore'],
    // Without a timeout, the query would hang if snapd exited.
    timeout: 120_000,
    env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', HOME: '/root', LC_ALL: 'C' },
  }).split('\0')
  const links: Record<string, string> = {
    '/boot/grub/kernel.efi': 'pc-kernel_1.snap/kernel.efi\n',
    '/boot/grub/try-kernel.efi': 'pc-kernel_2.snap/kernel.efi\n',
  }
  return {
    run: async (program, args) => {
      const query = args.join(' ')
      const stdout = program === 'snap' ? output[QUERIES.indexOf(query)] : links[query]
      if (stdout === undefined) throw new Error(`nobody asked ${program} ${query}`)
      return { exitCode: 0, stdout, stderr: '' }
    },
    read: async () => null,
    writeMarker: async () => undefined,
    readMarker: async () => null,
    has: async () => true,
  }
}
