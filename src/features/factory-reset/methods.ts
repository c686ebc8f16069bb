/** Schedules the erase of the persistent partition for the next boot, on muster's own images and on Kairos. */

import { existsSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { removeDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import type { EngineContext } from '../../host/os/engines/detect.ts'
import { KAIROS_PATHS } from '../../host/os/engines/kairos/layout.ts'
import { runOrThrow } from '../../host/os/shell.ts'
import { NoResetError, WITHOUT_ERASING } from './errors.ts'

export interface ResetMethod {
  readonly kind: 'muster' | 'kairos'
  order(): Promise<void>
  /** Deletes the file that schedules the erase, whether or not the erase has run. */
  withdraw(): Promise<void>
}

/** The initramfs script that erases the persistent partition for a factory reset. Only muster's OS images have it. */
const SCRIPT = 'etc/initramfs-tools/scripts/reset'
const ORDER = 'oem/factory-reset'
export const KAIROS_ORDER = 'oem/95_muster_reset.yaml'
/**
 * The cloud-config for a Kairos factory reset. It sets `nousers`, because kairos-agent otherwise refuses to reset a
 * machine without an admin user. It also makes the active slot GRUB's default, because a machine that was rolled back
 * earlier would otherwise keep booting the passive slot.
 */
export const KAIROS_ORDER_TEXT = `#cloud-config
install:
  nousers: true
stages:
  after-reset:
    - if: '[ -e /oem/grubenv ]'
      commands: [kairos-agent grubedit set saved_entry=cos]
`
const KAIROS_ENTRY = 'statereset'

/** Returns this system's reset method. Throws a NoResetError that names an alternative if there is none. */
export function resetMethodOf({ root, stateDirectory, shell }: EngineContext): ResetMethod {
  const at = (path: string): string => join(root, path)
  if (existsSync(at('run/cos/recovery_mode'))) {
    throw new NoResetError(
      'the machine is running its recovery system, where this command cannot reset it',
      'reboot the machine, and choose "factory reset" in its boot menu',
    )
  }
  const isOwn = existsSync(at(SCRIPT))
  if (!existsSync(at('run/cos'))) {
    throw new NoResetError(
      'the machine’s OS has no separate data partition, so it has no factory reset',
      WITHOUT_ERASING,
    )
  }
  if (!isOwn && !existsSync(at('etc/kairos-release'))) {
    throw new NoResetError(
      'the machine’s OS has no factory reset',
      `upgrade the machine to an image from \`muster image build\` first; or ${WITHOUT_ERASING}`,
    )
  }
  if (!existsSync(at('oem'))) {
    throw new NoResetError(
      'the machine has no /oem partition, so a reset would erase its cloud-config',
      WITHOUT_ERASING,
    )
  }
  if (statSync(stateDirectory).dev !== statSync(at('usr/local')).dev) {
    throw new NoResetError(
      `cannot reset the machine: its node identity is in ${stateDirectory}, which a reset does not erase`,
      WITHOUT_ERASING,
    )
  }
  if (isOwn) {
    if (!existsSync(at('dev/disk/by-partlabel/persistent'))) {
      throw new NoResetError(
        'the machine’s disk has no partition named "persistent", which a factory reset must erase',
        WITHOUT_ERASING,
      )
    }
    return {
      kind: 'muster',
      order: () => writeDurably(at(ORDER), ''),
      withdraw: () => removeDurably(at(ORDER)),
    }
  }
  if (!hasKairosEntry(at(KAIROS_PATHS.state))) {
    throw new NoResetError(
      'the machine’s boot menu was written by muster 0.1, and has no entry for a Kairos factory reset',
      `reinstall the machine with \`muster image serve --wipe\`; or ${WITHOUT_ERASING}`,
    )
  }
  return {
    kind: 'kairos',
    async order() {
      await writeDurably(at(KAIROS_ORDER), KAIROS_ORDER_TEXT)
      await runOrThrow(shell, 'kairos-agent', ['bootentry', '--select', KAIROS_ENTRY])
    },
    withdraw: () => removeDurably(at(KAIROS_ORDER)),
  }
}

/** Whether the boot menu has Kairos' reset entry. muster checks this because kairos-agent does not. */
function hasKairosEntry(state: string): boolean {
  if (['grub', 'grub2'].some((folder) => existsSync(join(state, folder, 'grub.cfg')))) return true
  const ours = join(state, 'grub.cfg')
  return !existsSync(ours) || readFileSync(ours, 'utf8').includes(KAIROS_ENTRY)
}
