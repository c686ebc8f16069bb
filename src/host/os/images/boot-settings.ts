/**
 * Defines the persistent directories and kernel arguments that an owner adds. They are files in the OS image, so they
 * roll back with the slot. The GRUB configuration of every release reads the file with the kernel arguments.
 */

import * as z from 'zod'
import { isWithin } from '../../base/files/mounts.ts'
import type { ImageFiles } from './image-files.ts'

export interface BootSettings {
  readonly persistent: readonly string[]
  readonly kernelArguments: readonly string[]
}

export const SLOTS_SCRIPT = '/etc/initramfs-tools/scripts/slots'
export const PERSISTENT_LIST = '/etc/cos/persistent'
export const BOOT_ARGS = '/etc/cos/bootargs.cfg'
/** Begins a file that muster has created. Unlike Kairos' file, it does not tell GRUB where the kernel is. */
export const BOOT_ARGS_HEADER = '# Additional kernel arguments for the GRUB configuration of muster.\n'

/**
 * The directories that the slots script of every release keeps. A test compares the two lists. An image still lists
 * other directories in /var/lib, because they then get the image's files only once.
 */
export const ALWAYS_PERSISTENT: readonly string[] = [
  ...['/usr/local', '/oem', '/home', '/opt', '/root', '/srv', '/var/cache/muster', '/var/log'],
  ...['cni', 'iscsi', 'k0s', 'kubernetes', 'rancher', 'ssh'].map((name) => `/etc/${name}`),
  ...['cni', 'containerd', 'etcd', 'k0s', 'kubelet', 'rancher'].map((name) => `/var/lib/${name}`),
  ...['calico', 'longhorn', 'osd', 'rook', 'systemd/timesync'].map((name) => `/var/lib/${name}`),
]

/** The directories that must come from the image or start empty at each boot. */
const NEVER_PERSISTENT = [
  ...['/bin', '/boot', '/dev', '/lib', '/lib64', '/proc', '/run', '/sbin', '/sys', '/tmp', '/usr'],
  ...['/etc/authorized-keys', '/etc/cloud', '/etc/cos', '/etc/initramfs-tools', '/etc/systemd/system'],
  // These are files, which a container image lacks until it boots.
  ...['/etc/hostname', '/etc/hosts', '/etc/resolv.conf'],
  '/var/lib/cloud',
]

export const isPersistent = (path: string, addedDirectories: readonly string[]): boolean =>
  [...ALWAYS_PERSISTENT, ...addedDirectories].some((directory) => isWithin(path, directory))

/** Whether an image keeps all of /var/lib, and the directories of earlier images. Those of 0.9.0 and older do not. */
export const keepsUnlistedDirectories = async (files: ImageFiles): Promise<boolean> =>
  (await files.text(SLOTS_SCRIPT)).includes('slots_keep_var_lib')

/** Whether the path is persistent anyway, or else overlaps no directory of either list. */
function mayPersist(path: string): boolean {
  if (isPersistent(path, [])) return true
  if (NEVER_PERSISTENT.some((directory) => isWithin(path, directory))) return false
  return ![...ALWAYS_PERSISTENT, ...NEVER_PERSISTENT].some((directory) => isWithin(directory, path))
}

export const persistentDirectorySchema = z
  .string()
  .max(200)
  .refine(
    (path) => /^(\/\.?[\w@+-][\w.@+-]*)+\/?$/.test(path),
    'must be an absolute path without spaces or special characters',
  )
  .transform((path) => path.replace(/\/$/, ''))
  .refine(mayPersist, 'cannot be persistent, because it overlaps a directory of the operating system')

/** The arguments that select the slot, or make a failed boot fall back. */
const RESERVED_ARGUMENT =
  /^(root|boot|break|rdinit|panic|cos-img\/filename|upgrade_failure|muster\.\w+|rd\.(break|emergency|shell)|systemd\.crash_reboot|--)(=|$)/

/** Parses kernel arguments that are separated by spaces. */
export const kernelArgumentsSchema = z
  .string()
  .refine(
    (text) => !/[^\s!-~]|["'$\\]/.test(text),
    'must be ASCII without quotes, backslashes or dollar signs',
  )
  .transform((text): string[] => text.match(/\S+/g) ?? [])
  .superRefine((args, context) => {
    for (const arg of args.filter((candidate) => RESERVED_ARGUMENT.test(candidate))) {
      context.addIssue(`cannot contain ${arg}, which would break the fallback to the other slot`)
    }
  })

export const kernelArgumentLine = (arg: string): string => `set kernelcmd="$kernelcmd ${arg}"\n`

export async function readBootSettings(files: ImageFiles): Promise<BootSettings> {
  return {
    persistent: (await files.text(PERSISTENT_LIST)).match(/\S+/g) ?? [],
    kernelArguments:
      (await files.text(BOOT_ARGS)).match(/(?<=^set kernelcmd="\$kernelcmd )\S+(?="$)/gm) ?? [],
  }
}

/** Returns the desired settings that an image does not have. */
export const missingSettings = (desired: BootSettings, present: BootSettings): BootSettings => ({
  persistent: desired.persistent.filter((path) => !isPersistent(path, present.persistent)),
  kernelArguments: desired.kernelArguments.filter((arg) => !present.kernelArguments.includes(arg)),
})
