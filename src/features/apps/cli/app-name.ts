/** Derives an app name from a file name. The version is ignored, so shop-1.5.yaml updates the app of shop-1.4.yaml. */

import { UsageError } from '../../../cli/framework/errors.ts'
import { manifestName } from '../../../config/cluster/manifests.ts'

const VERSION = /[-_.]v?\d+(\.\d+)+([-+.][\w.+-]*)?$/i

export function appNameOf(
  fileName: string | null,
  given: string | undefined,
  present: readonly string[],
): string {
  if (given !== undefined) {
    if (given !== '' && manifestName(given) === given) return given
    throw new UsageError(
      `an app cannot be named ${JSON.stringify(given)}`,
      `use up to 40 lowercase letters, digits and dashes, such as ${manifestName(given) || 'shop'}`,
    )
  }
  const whole = manifestName(fileName ?? '')
  // Require --name if the file name makes no sense as an app name, as with /dev/stdin or /dev/fd/63 from `<(…)`.
  if (/^(\d*|stdin)$/.test(whole))
    throw new UsageError('the app needs a name', 'add --name, such as --name shop')
  if (present.includes(whole)) return whole
  const stem = manifestName((fileName ?? '').replace(/\.(ya?ml|json)$/i, '').replace(VERSION, '')) || whole
  if (present.includes(stem)) return stem
  // If exactly one installed app has this name plus a version suffix (shop-1-4 for shop), update that app. Apps that
  // were added through a configuration file can have such names.
  const [versioned, ...others] = present.filter((name) => new RegExp(`^${stem}-v?\\d+-\\d+(-|$)`).test(name))
  return versioned !== undefined && others.length === 0 ? versioned : stem
}
