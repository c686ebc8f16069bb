/** Schedules the erase of the persistent partition for the next boot, on muster's own images and on Kairos. */

import { existsSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { removeDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import type { EngineContext } from '../../host/os/engines/detect.ts'
import { KAIROS_PATHS } from '../../host/os/engines/kairos/layout.ts'
import { runOrThrow } from '../../host/os/shell.ts'
import { NoResetError, REMOVE_WITHOUT_ERASING_HINT } from './errors.ts'

export interface ResetMethod {
  readonly kind: 'muster' | 'kairos'
  scheduleErase(): Promise<void>
  /** Deletes the file that schedules the erase, whether or not the erase has run. */
  cancelErase(): Promise<void>
}

/** The initramfs script that erases the persistent partition for a factory reset. Only muster's OS images have it. */
const RESET_SCRIPT = 'etc/initramfs-tools/scripts/reset'
const RESET_REQUEST_FILE = 'oem/factory-reset'
export const KAIROS_RESET_FILE = 'oem/95_muster_reset.yaml'
/**
 * The cloud-config for a Kairos factory reset. It sets `nousers`, because kairos-agent otherwise refuses to reset a
 * machine without an admin user. It also makes the active slot GRUB's default, because a machine that was rolled back
 * earlier would otherwise keep booting the passive slot.
 */
export const KAIROS_RESET_CONFIG = `#cloud-config
install:
  nousers: true
stages:
  after-reset:
    - if: '[ -e /oem/grubenv ]'
      commands: [kairos-agent grubedit set saved_entry=cos]
`
const KAIROS_ENTRY = 'statereset'

/** Returns this system's reset method. Throws a NoResetError that names an alternative if there is none. */
export function detectResetMethod({ root, stateDirectory, shell }: EngineContext): ResetMethod {
  const underRoot = (path: string): string => join(root, path)
  if (existsSync(underRoot('run/cos/recovery_mode'))) {
    throw new NoResetError(
      'the machine is running its recovery system, where this command cannot reset it',
      'reboot the machine, and choose "factory reset" in its boot menu',
    )
  }

  const isMusterImage = existsSync(underRoot(RESET_SCRIPT))
  if (!existsSync(underRoot('run/cos'))) {
    throw new NoResetError(
      'the machine’s OS has no separate data partition, so it has no factory reset',
      REMOVE_WITHOUT_ERASING_HINT,
    )
  }
  if (!isMusterImage && !existsSync(underRoot('etc/kairos-release'))) {
    throw new NoResetError(
      'the machine’s OS has no factory reset',
      `upgrade the machine to an image from \`muster image build\` first; or ${REMOVE_WITHOUT_ERASING_HINT}`,
    )
  }
  if (!existsSync(underRoot('oem'))) {
    throw new NoResetError(
      'the machine has no /oem partition, so a reset would erase its cloud-config',
      REMOVE_WITHOUT_ERASING_HINT,
    )
  }
  if (statSync(stateDirectory).dev !== statSync(underRoot('usr/local')).dev) {
    throw new NoResetError(
      `cannot reset the machine: its node identity is in ${stateDirectory}, which a reset does not erase`,
      REMOVE_WITHOUT_ERASING_HINT,
    )
  }

  if (isMusterImage) {
    if (!existsSync(underRoot('dev/disk/by-partlabel/persistent'))) {
      throw new NoResetError(
        'the machine’s disk has no partition named "persistent", which a factory reset must erase',
        REMOVE_WITHOUT_ERASING_HINT,
      )
    }
    return {
      kind: 'muster',
      scheduleErase: () => writeDurably(underRoot(RESET_REQUEST_FILE), ''),
      cancelErase: () => removeDurably(underRoot(RESET_REQUEST_FILE)),
    }
  }

  if (!hasKairosEntry(underRoot(KAIROS_PATHS.state))) {
    throw new NoResetError(
      'the machine’s boot menu was written by muster 0.1, and has no entry for a Kairos factory reset',
      `reinstall the machine with \`muster image serve --wipe\`; or ${REMOVE_WITHOUT_ERASING_HINT}`,
    )
  }
  return {
    kind: 'kairos',
    async scheduleErase() {
      await writeDurably(underRoot(KAIROS_RESET_FILE), KAIROS_RESET_CONFIG)
      await runOrThrow(shell, 'kairos-agent', ['bootentry', '--select', KAIROS_ENTRY])
    },
    cancelErase: () => removeDurably(underRoot(KAIROS_RESET_FILE)),
  }
}

/** Whether the boot menu has Kairos' reset entry. muster checks this because kairos-agent does not. */
function hasKairosEntry(stateDirectory: string): boolean {
  if (['grub', 'grub2'].some((folder) => existsSync(join(stateDirectory, folder, 'grub.cfg')))) return true
  const musterGrubConfig = join(stateDirectory, 'grub.cfg')
  return !existsSync(musterGrubConfig) || readFileSync(musterGrubConfig, 'utf8').includes(KAIROS_ENTRY)
}
