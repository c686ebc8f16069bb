/** `--wipe`: the machine that may be overwritten, as its screen names it. */
import { UsageError } from '../framework/errors.ts'

/** As in config/installer/init.sh. */
const CARD = /^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/i
/** As firmware and labels have it: 52-54-00-12-34-56, 525400123456. A serial number may look the same. */
const CARD_OTHERWISE = /^[0-9a-f]{2}(-?[0-9a-f]{2}){5}$/i
const SERIAL = /^[\w-]{4,64}$/

export function addWipeTarget(text: string, before: readonly string[]): readonly string[] {
  const name = text.toLowerCase()
  if (CARD_OTHERWISE.test(name)) return [...before, name, name.replace(/(\w\w)-?(?!$)/g, '$1:')]
  if (CARD.test(name) || SERIAL.test(name)) return [...before, name]
  throw new UsageError(
    `--wipe ${JSON.stringify(text)} is neither the address of a network card nor the serial number of a disk`,
    'copy it from the machine’s screen; an address looks like 52:54:00:12:34:56',
  )
}
