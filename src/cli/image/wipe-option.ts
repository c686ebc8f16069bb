/** `--wipe`: the machine that may be overwritten, as its screen names it. */
import { UsageError } from '../framework/errors.ts'

export const WIPE_HELP =
  'install this machine without asking, whatever its disk holds: the address of a network card, or the serial number of the disk; can be repeated'

/** macOS leaves out leading zeros. */
const CARD = /^[0-9a-f]{1,2}(:[0-9a-f]{1,2}){5}$/
/**
 * As labels, switches, Linux and PXE have it: 525400123456, 52-54-00-12-34-56, 5254.0012.3456, enx525400123456,
 * 01-52-54-00-12-34-56. A serial number may look the same.
 */
const INTERFACE_OTHERWISE = /^(?:enx|01-)?([0-9a-f]{2}(?:[-.]?[0-9a-f]{2}){5})$/
const SERIAL = /^[\w-]{4,64}$/
/** These would pass for a serial number, and name nothing. */
const MISTAKES: readonly (readonly [RegExp, string])[] = [
  [/^(nvme\d+n\d+(p\d+)?|mmcblk\d+(p\d+)?|[sv]d[a-z]\d+)$/, 'is a disk’s name, which every machine may have'],
  [/^node-[0-9a-f]{4}$/, 'is a machine’s name, which the installer does not know'],
  [/^[0-9a-f]{2}(-[0-9a-f]{2}){3,}$/, 'does not have the six bytes of a network card’s address'],
]

export function addWipeTarget(text: string, before: readonly string[]): readonly string[] {
  const name = text.toLowerCase()
  if (CARD.test(name)) return [...before, name.replace(/\b\w\b/g, '0$&')]
  const card = INTERFACE_OTHERWISE.exec(name)?.[1]?.match(/\w\w/g)?.join(':')
  if (card !== undefined) return [...before, ...(SERIAL.test(name) ? [name] : []), card]
  const mistake = MISTAKES.find(([pattern]) => pattern.test(name))?.[1]
  if (mistake === undefined && SERIAL.test(name)) return [...before, name]
  throw new UsageError(
    `--wipe ${JSON.stringify(text)} ${mistake ?? 'is neither the address of a network card nor the serial number of a disk'}`,
    'copy the option from the machine’s screen; an address looks like 52:54:00:12:34:56',
  )
}
