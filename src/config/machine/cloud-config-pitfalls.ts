/** Detects common cloud-config keys and commands that fail on a read-only OS which reruns cloud-init at each boot. */
import type { ReportIssue } from './values.ts'

const PACKAGES_HINT = 'each build installs the latest packages'
const RESIZE_HINT = 'the data partition grows automatically'
const NO_DEFAULT_ACCOUNT_HINT =
  'there is no default account: write one into `users:`, with its `passwd` or keys'
const FORMAT_HINT =
  'this key could format a disk at every boot: format the disk once by hand, and mount it in `bootcmd`'
export const NO_SSH_IMPORT_HINT = 'machines do not download SSH keys: copy them into `ssh_authorized_keys`'

/** Keys that are ignored with a warning, each with the reason. */
export const IGNORED_CLOUD_KEYS: ReadonlyMap<string, string> = new Map([
  ['package_update', PACKAGES_HINT],
  ['package_upgrade', PACKAGES_HINT],
  ['package_reboot_if_required', PACKAGES_HINT],
  ['growpart', RESIZE_HINT],
  ['resize_rootfs', RESIZE_HINT],
  ['manage_etc_hosts', 'muster writes the machines’ names into /etc/hosts'],
  ['preserve_hostname', 'a machine gets its name once, and keeps it'],
  ['fqdn', 'a machine’s name is its `hostname`, without a domain'],
  ['disable_root', 'only `ssh_authorized_keys` at the top level let root in by SSH'],
  ['final_message', 'the machine’s screen says when it is ready'],
])

/**
 * Unsupported cloud-config keys, each with a suggested alternative. They are errors, because ignoring them would leave
 * the machine without something that the user asked for.
 */
export const UNSUPPORTED_KEYS: ReadonlyMap<string, string> = new Map([
  ['user', NO_DEFAULT_ACCOUNT_HINT],
  ['password', NO_DEFAULT_ACCOUNT_HINT],
  ['ssh_import_id', NO_SSH_IMPORT_HINT],
  ['disk_setup', FORMAT_HINT],
  ['fs_setup', FORMAT_HINT],
  ['mounts', 'the root is read-only: make a folder below /srv in `bootcmd`, and mount it there'],
  ['stages', 'this key is for Kairos: write `users:`, `write_files:` and `runcmd:` at the top level'],
  ['power_state', 'remove this key: the machine would shut down or reboot at every boot'],
  ['autoinstall', 'this key is for Ubuntu’s installer: write `users:` and `network:` at the top level'],
])

/**
 * Matches an unconditional reboot or shutdown command. Cloud-config commands run at every boot, so with such a command
 * the machine would never stay up.
 */
const SHUTDOWN_COMMAND =
  /^(sleep \S+ *(;|&&) *)?(sudo )?(\/\S*\/)?((systemctl )?(reboot|poweroff|halt)|shutdown(?! -c))( .*)?$/
const APT_COMMAND = /^(sudo |\w+=\S+ )*apt(-get)? (-\S+ )*(install|(dist-|full-)?upgrade)\b/m
const KUBERNETES_INSTALL_SCRIPT = /\bget\.(k3s\.io|k0s\.sh)\b/

type Commands = { readonly [Key in 'bootcmd' | 'runcmd']?: readonly (string | string[])[] | undefined }

/**
 * Checks `bootcmd` and `runcmd` for commands that cannot work on muster's OS. The check runs only when an image is
 * built, so that installed machines keep running their existing commands.
 */
export function checkBootCommands(config: Commands, refuse: ReportIssue, warn: ReportIssue): void {
  for (const key of ['bootcmd', 'runcmd'] as const) {
    for (const [index, command] of (config[key] ?? []).entries()) {
      const commandLine = [command].flat().join(' ').trim()
      if (SHUTDOWN_COMMAND.test(commandLine)) {
        refuse([key, index], 'runs at every boot, so the machine would never stay up', 'remove this command')
      } else if (APT_COMMAND.test(commandLine)) {
        warn(
          [key, index],
          'cannot install packages at boot, because the root file system is read-only',
          'list the packages under `packages:` to install them when the image is built',
        )
      } else if (KUBERNETES_INSTALL_SCRIPT.test(commandLine)) {
        warn(
          [key, index],
          'would start another cluster at every boot',
          'remove this command, because muster starts Kubernetes itself',
        )
      }
    }
  }
}
