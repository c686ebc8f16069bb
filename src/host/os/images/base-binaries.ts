/** Lists the programs that muster's boot scripts and services need from the base of an OS image. */
import { findBinaryInImage, hasFile, type ImageFiles } from './image-files.ts'

/** Each entry is a program or an absolute path. ` or ` separates alternatives. */
export const INITRD_BINARIES: readonly string[] = ['/lib/modules', 'mkinitramfs or dracut', 'busybox']

export const SYSTEM_BINARIES: readonly string[] = [
  ...['modprobe', 'udevadm', 'systemctl', 'init'],
  ...['networkd', 'resolved', 'timesyncd or chronyd'].map((name) => `/usr/lib/systemd/systemd-${name}`),
  ...['blkid', 'mount', 'partx', 'sfdisk', 'unshare'],
  ...['debugfs', 'e2fsck', 'e2label', 'mke2fs', 'resize2fs', 'tune2fs'],
  ...['cmp', 'find', 'grep', 'groupadd', 'sed', 'tar', 'ip', 'wg'],
  ...['cloud-init', '/usr/libexec/netplan/generate', 'sshd', 'ssh-keygen', '/etc/ssh/sshd_config', 'sudo'],
]

export const ENCRYPTION_BINARIES: readonly string[] = [
  ...['/usr/lib/muster/disk', '/usr/libexec/tangd'],
  ...['clevis', 'cryptsetup', 'curl', 'dmsetup', 'jose'],
]

export async function findMissingBinaries(files: ImageFiles, required: readonly string[]): Promise<string[]> {
  const isPresent = async (name: string): Promise<boolean> =>
    name.startsWith('/') ? await hasFile(files, name) : (await findBinaryInImage(files, name)) !== null

  const missing: string[] = []
  for (const entry of required) {
    if (!(await Promise.all(entry.split(' or ').map(isPresent))).includes(true)) missing.push(entry)
  }
  return missing
}
