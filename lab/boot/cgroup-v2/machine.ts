/**
 * Boots Debian with systemd and its own kernel in QEMU, without a network interface. The guest has cgroup v2 and
 * loadable modules, whatever this computer has. It runs guest.sh in a copy of the checkout.
 */
import { mkdirSync, realpathSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { DEBIAN_SUITE } from '../../../src/tools/system/mmdebstrap.ts'
import { cached } from '../../compose/cache.ts'
import { packagesFor } from '../../machines/packages.ts'

const ROOT = join(import.meta.dirname, '../../..')
const SYSTEM = ['linux-image-cloud-amd64', 'systemd-sysv', 'procps', 'libatomic1', 'restic']
const START = 'modprobe virtio_blk && mount /dev/vda /mnt && exec sh /mnt/lab/boot/cgroup-v2/guest.sh'
const KERNEL_ARGUMENTS = [
  // The kernel has NVMe and ext4 built in, so it needs no initramfs.
  'root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 mitigations=off',
  // With address space randomization, QEMU translates a program's code again at each start.
  'norandmaps',
  `systemd.run="/bin/sh -c '${START}'" systemd.run_success_action=poweroff-immediate`,
  'systemd.run_failure_action=poweroff-immediate',
].join(' ')
export const GUEST_MS = 3_600_000

/** @returns the console output of the guest, once it has powered off */
export async function runCgroupV2Guest(directory: string): Promise<string> {
  const system = await debianSystem()
  const checkout = join(directory, 'checkout')
  await execa('npm', ['run', '--silent', 'bundle'], { cwd: ROOT })
  await execa('mke2fs', ['-q', '-t', 'ext4', '-d', ROOT, checkout, '32G'])
  const { all } = await execa(
    'qemu-system-x86_64',
    [
      ...['-accel', 'tcg,tb-size=1024', '-m', '3072', '-nographic', '-no-reboot', '-nic', 'none'],
      // The guest's clock counts instructions, so a slow or busy host does not trigger muster's timeouts.
      ...['-icount', 'shift=0'],
      ...['-kernel', join(system, 'kernel'), '-append', KERNEL_ARGUMENTS],
      ...['-drive', `file=${join(system, 'disk')},format=raw,if=none,id=root,snapshot=on`],
      ...['-device', 'nvme,drive=root,serial=1'],
      ...['-drive', `file=${checkout},format=raw,if=virtio,cache=unsafe`],
    ],
    {
      stdin: 'ignore',
      stdout: ['pipe', { file: join(directory, 'console.log') }],
      all: true,
      timeout: GUEST_MS,
    },
  )
  return all
}

/** Returns a cached directory with the files `kernel` and `disk`. */
function debianSystem(): Promise<string> {
  const tools = [...packagesFor('quick'), ...packagesFor('demo')].map(({ name }) => name)
  const options = [
    '--variant=apt',
    `--include=${[...new Set([...SYSTEM, ...tools])].join(',')}`,
    '--dpkgopt=force-unsafe-io',
    ...['doc', 'man', 'locale'].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`),
    DEBIAN_SUITE,
  ]
  return cached('cgroup-v2', options.join(' '), async (path, scratch) => {
    const root = join(scratch, 'root')
    mkdirSync(path)
    await execa('mmdebstrap', [...options, root], { env: { INITRD: 'No' } })
    renameSync(realpathSync(join(root, 'vmlinuz')), join(path, 'kernel'))
    await execa('mke2fs', ['-q', '-t', 'ext4', '-d', root, join(path, 'disk'), '4G'])
  })
}
