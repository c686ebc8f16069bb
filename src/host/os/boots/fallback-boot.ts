/** Detects that the machine booted the passive or recovery slot instead of its normal OS, and builds the warning. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { FallbackBoot } from '../../../core/state.ts'
import { DATA_MAPPER_NAME } from '../encrypted-layout/paths.ts'
import { findFallbackTrigger } from '../engines/kairos/boot-counting.ts'
import { bootedSlot, type FallbackTrigger, parseFallbackTrigger } from '../engines/kairos/booted-slot.ts'
import { parseEnvBlock } from '../engines/kairos/grub-env.ts'
import { KAIROS_PATHS, toKairosLayout } from '../engines/kairos/layout.ts'

/**
 * The files in which the recovery initramfs (config/debian/initramfs-tools/scripts/recovery) reports the state of the
 * partitions and the boot error. They do not exist in Kairos' recovery system.
 */
const PARTITIONS_FILE = 'run/slots/partitions'
const RECOVERY_BOOT_ERROR_FILE = 'run/slots/boot-fault'
/** The maximum length of a quoted boot error, so that the message fits into the status sent to other machines. */
const REASON_LENGTH_MAX = 120

const TRIGGER_DESCRIPTIONS: Readonly<Record<FallbackTrigger, string>> = {
  boots: 'failed to boot three times in a row',
  unreadable: 'cannot be loaded from the disk',
}

/** Detects a fallback boot. The function is synchronous, because its result decides whether k3s may start. */
export function detectFallbackBoot(root: string): FallbackBoot | null {
  const readOrEmpty = (path: string): Buffer => {
    try {
      return readFileSync(join(root, path))
    } catch {
      return Buffer.alloc(0)
    }
  }

  const commandLine = readOrEmpty('proc/cmdline').toString()
  const slot = bootedSlot(commandLine)
  if (slot !== 'passive' && slot !== 'recovery') return null

  const { assessment, bootError } = toKairosLayout(KAIROS_PATHS)
  const trigger = findFallbackTrigger(
    { slot, fallbackTrigger: parseFallbackTrigger(commandLine) },
    parseEnvBlock(readOrEmpty(assessment)),
  )
  const detail = toPrintable(
    readOrEmpty(slot === 'passive' ? bootError : RECOVERY_BOOT_ERROR_FILE).toString(),
  )
  const detailSuffix = trigger === 'boots' && detail !== '' ? ` (${detail})` : ''
  const reason = trigger === undefined ? null : `${TRIGGER_DESCRIPTIONS[trigger]}${detailSuffix}`

  if (slot === 'passive') return reason === null ? null : passiveBootWarning(reason)
  const partitions = readOrEmpty(PARTITIONS_FILE).toString()
  return partitions === '' ? null : recoveryBootWarning(reason, parsePartitions(partitions))
}

/** Reduces text to a short printable ASCII string, because it may come from a corrupt file. */
const toPrintable = (text: string): string =>
  text
    .replace(/[^ -~]+/g, ' ')
    .trim()
    .slice(0, REASON_LENGTH_MAX)

const passiveBootWarning = (reason: string): FallbackBoot => ({
  code: 'boot.passive',
  message: `this machine runs its previous system, because the current system ${reason}`,
  hint: 'to reinstall the system, run `muster upgrade` with the same or a newer image. To retry booting it, run `muster run --drain -- reboot` on this machine',
})

interface Partition {
  readonly label: string
  /** `sound` (intact), `repaired`, `damaged`, `missing` or `shut` (encrypted and locked). */
  readonly state: string
  readonly device: string
}

const parsePartitions = (text: string): Partition[] =>
  text.split('\n').flatMap((line) => {
    const [label = '', state = '', device = ''] = line.split(' ')
    return state === '' ? [] : [{ label, state, device }]
  })

/**
 * Builds the warning that the machine booted into recovery, in ASCII for the console. `reason` is null if a user
 * selected recovery in the boot menu, or if the GRUB configuration is too old to record a reason.
 */
function recoveryBootWarning(reason: string | null, partitions: readonly Partition[]): FallbackBoot {
  const partitionProblems = partitions.filter(({ state }) => state !== 'sound').map(describePartition)
  const diskSummary =
    partitionProblems.length === 0 ? 'its file systems are intact' : partitionProblems.join(', ')

  return {
    code: 'boot.recovery',
    message: `this machine is in recovery${reason === null ? '' : `, because its system ${reason}`}; ${diskSummary}`,
    hint: recoveryHint(reason !== null, partitions),
  }
}

function describePartition({ label, state }: Partition): string {
  if (state === 'repaired') return `${label} was repaired`
  return `${label} is ${state === 'shut' ? 'locked' : state}`
}

function recoveryHint(isAutomaticFallback: boolean, partitions: readonly Partition[]): string {
  const reinstallHint = 'replace the disk, and install the machine again'
  if (partitions.some(({ state }) => state === 'missing')) {
    return `log in, and look for disk errors in \`dmesg\`; then \`reboot\`, or ${reinstallHint}`
  }

  const repairCommands = partitions
    .filter(({ state }) => state === 'damaged')
    .map(({ device }) => `\`e2fsck ${device}\``)
  if (repairCommands.length > 0) {
    return `log in, and run ${repairCommands.join(' and ')}, which asks before it deletes damaged files; then \`reboot\`. If that fails, ${reinstallHint}`
  }

  const restoreHint = '`muster boot restore`, which reinstalls the system and keeps all data'
  if (partitions.some(({ state }) => state === 'shut')) {
    return `log in, unlock the disk with \`muster disk open\` and the recovery key, and check it with \`e2fsck /dev/mapper/${DATA_MAPPER_NAME}\`. If the system does not start, run ${restoreHint}`
  }
  return isAutomaticFallback
    ? `log in, and run ${restoreHint}; then \`reboot\``
    : `\`reboot\` starts the system; if it does not start, first run ${restoreHint}`
}
