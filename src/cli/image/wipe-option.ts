/** Parses `--wipe` and `--allow`, which identify a machine by its MAC address or disk serial number. */
import { UsageError } from '../framework/errors.ts'

export const WIPE_HELP =
  'erase and install this machine without confirmation, identified by MAC address or disk serial number; can be repeated'

/** Matches a MAC address with colons. Leading zeros are optional, because macOS omits them. */
const MAC_PATTERN = /^[0-9a-f]{1,2}(:[0-9a-f]{1,2}){5}$/
/**
 * Matches MAC addresses written without colons: 525400123456, 52-54-00-12-34-56, 5254.0012.3456, enx525400123456 and
 * 01-52-54-00-12-34-56. A disk serial number can also match this pattern.
 */
const MAC_OTHER_NOTATIONS = /^(?:enx|01-)?([0-9a-f]{2}(?:[-.]?[0-9a-f]{2}){5})$/
const SERIAL_PATTERN = /^[\w-]{4,64}$/
/** Common mistakes in these values, which would otherwise be accepted as a serial number and match no disk. */
const MISTAKES: readonly (readonly [RegExp, string])[] = [
  [/^(nvme\d+n\d+(p\d+)?|mmcblk\d+(p\d+)?|[sv]d[a-z]\d+)$/, 'is a disk’s name, which every machine may have'],
  [/^node-[0-9a-f]{4}$/, 'is a machine’s name, which the installer does not know'],
  [/^[0-9a-f]{2}(-[0-9a-f]{2}){3,}$/, 'does not have the six bytes of a MAC address'],
]

export const addWipeTarget = (text: string, previousTargets: readonly string[]): readonly string[] =>
  addTarget('--wipe', text, previousTargets)

export const addAllowTarget = (text: string, previousTargets: readonly string[]): readonly string[] =>
  addTarget('--allow', text, previousTargets)

/** Appends a normalized value. A value that could be a MAC address or a serial number is added as both. */
function addTarget(flag: string, text: string, previousTargets: readonly string[]): readonly string[] {
  const target = text.toLowerCase()
  if (MAC_PATTERN.test(target)) return [...previousTargets, target.replace(/\b\w\b/g, '0$&')]

  const mac = MAC_OTHER_NOTATIONS.exec(target)?.[1]?.match(/\w\w/g)?.join(':')
  if (mac !== undefined) return [...previousTargets, ...(SERIAL_PATTERN.test(target) ? [target] : []), mac]

  const mistake = MISTAKES.find(([pattern]) => pattern.test(target))?.[1]
  if (mistake === undefined && SERIAL_PATTERN.test(target)) return [...previousTargets, target]
  throw new UsageError(
    `${flag} ${JSON.stringify(text)} ${mistake ?? 'is neither a MAC address nor the serial number of a disk'}`,
    `copy the ${flag} value from the target machine’s console; a MAC address looks like 52:54:00:12:34:56`,
  )
}
