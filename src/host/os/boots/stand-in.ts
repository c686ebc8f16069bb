/** Detects that the machine booted the passive or recovery slot instead of its normal OS, and builds the warning. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { StandIn } from '../../../core/state.ts'
import { MAPPED_NAME } from '../encrypted-layout/paths.ts'
import { fallbackTriggerOf } from '../engines/kairos/boot-counting.ts'
import { bootedSlot, type FallbackTrigger, fallCause } from '../engines/kairos/booted-slot.ts'
import { parseEnvBlock } from '../engines/kairos/grub-env.ts'
import { KAIROS_PATHS, layoutOf } from '../engines/kairos/layout.ts'

/**
 * The files in which the recovery initramfs (config/debian/initramfs-tools/scripts/recovery) reports the state of the
 * partitions and the boot error. They do not exist in Kairos' recovery system.
 */
const PARTITIONS = 'run/slots/partitions'
const ERROR_IN_RECOVERY = 'run/slots/boot-fault'
/** The maximum length of a quoted boot error, so that the message fits into the status sent to other machines. */
const REASON_MAX = 120

const CAUSES: Readonly<Record<FallbackTrigger, string>> = {
  boots: 'failed to boot three times in a row',
  unreadable: 'cannot be loaded from the disk',
}

/** Detects a fallback boot. The function is synchronous, because its result decides whether k3s may start. */
export function readStandIn(root: string): StandIn | null {
  const read = (path: string): Buffer => {
    try {
      return readFileSync(join(root, path))
    } catch {
      return Buffer.alloc(0)
    }
  }

  const commandLine = read('proc/cmdline').toString()
  const slot = bootedSlot(commandLine)
  if (slot !== 'passive' && slot !== 'recovery') return null
  const { assessment, bootError } = layoutOf(KAIROS_PATHS)
  const fell = fallbackTriggerOf({ slot, fell: fallCause(commandLine) }, parseEnvBlock(read(assessment)))
  const detail = printable(read(slot === 'passive' ? bootError : ERROR_IN_RECOVERY).toString())
  const why =
    fell === undefined ? null : `${CAUSES[fell]}${detail === '' || fell !== 'boots' ? '' : ` (${detail})`}`
  if (slot === 'passive') return why === null ? null : inPassive(why)
  const partitions = read(PARTITIONS).toString()
  return partitions === '' ? null : inRecovery(why, partitionsIn(partitions))
}

/** Reduces text to a short printable ASCII string, because it may come from a corrupt file. */
const printable = (text: string): string =>
  text
    .replace(/[^ -~]+/g, ' ')
    .trim()
    .slice(0, REASON_MAX)

const inPassive = (why: string): StandIn => ({
  code: 'boot.passive',
  message: `this machine runs its previous system, because the current system ${why}`,
  hint: 'to reinstall the system, run `muster upgrade` with the same or a newer image. To retry booting it, run `muster run --drain -- reboot` on this machine',
})

interface Partition {
  readonly label: string
  readonly state: string
  readonly device: string
}

const partitionsIn = (text: string): Partition[] =>
  text.split('\n').flatMap((line) => {
    const [label = '', state = '', device = ''] = line.split(' ')
    return state === '' ? [] : [{ label, state, device }]
  })

/**
 * Builds the warning that the machine booted into recovery, in ASCII for the console. `why` is null if a user selected
 * recovery in the boot menu, or if the GRUB configuration is too old to record a reason.
 */
function inRecovery(why: string | null, partitions: readonly Partition[]): StandIn {
  const found = partitions
    .filter(({ state }) => state !== 'sound')
    .map(
      ({ label, state }) =>
        `${label} ${state === 'repaired' ? 'was' : 'is'} ${state === 'shut' ? 'locked' : state}`,
    )
  const disk = found.length === 0 ? 'its file systems are intact' : found.join(', ')
  return {
    code: 'boot.recovery',
    message: `this machine is in recovery${why === null ? '' : `, because its system ${why}`}; ${disk}`,
    hint: hintOf(why !== null, partitions),
  }
}

function hintOf(hasFallen: boolean, partitions: readonly Partition[]): string {
  const reinstall = 'replace the disk, and install the machine again'
  if (partitions.some(({ state }) => state === 'missing')) {
    return `log in, and look for disk errors in \`dmesg\`; then \`reboot\`, or ${reinstall}`
  }
  const repairs = partitions
    .filter(({ state }) => state === 'damaged')
    .map(({ device }) => `\`e2fsck ${device}\``)
  if (repairs.length > 0) {
    return `log in, and run ${repairs.join(' and ')}, which asks before it deletes damaged files; then \`reboot\`. If that fails, ${reinstall}`
  }
  const restore = '`muster boot restore`, which reinstalls the system and keeps all data'
  if (partitions.some(({ state }) => state === 'shut')) {
    return `log in, unlock the disk with \`muster disk open\` and the recovery key, and check it with \`e2fsck /dev/mapper/${MAPPED_NAME}\`. If the system does not start, run ${restore}`
  }
  return hasFallen
    ? `log in, and run ${restore}; then \`reboot\``
    : `\`reboot\` starts the system; if it does not start, first run ${restore}`
}
