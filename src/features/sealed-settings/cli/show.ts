/** Shows a sealed setting, and where the value in effect on each machine comes from. */

import type { Context, JsonOption, SocketOption } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { tableText } from '../../../cli/terminal/table.ts'
import type { SealedName } from '../../../core/plan/sealed-settings.ts'
import { type EffectiveSetting, type SettingSummary, sealedRoutes } from '../api.ts'

export const SETTING_SHOW_HELP = `
Exit codes: 0 success, 1 failure, 2 usage error, 3 daemon unreachable. JSON output: {"cluster", "machines": [{"name",
"source", "value"}]}. "source" is cluster, machine, none or unknown.`

const SOURCE_LABELS: Readonly<Record<EffectiveSetting['source'], string>> = {
  cluster: 'the cluster',
  machine: 'its own configuration',
  none: '-',
  unknown: 'unknown: no answer',
}

export async function showSetting(
  name: SealedName,
  options: JsonOption & SocketOption,
  context: Context,
): Promise<void> {
  const answer = await context.connect(options).routes(sealedRoutes(name)).show()
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)

  const { cluster, machines } = answer
  if (options.json) return context.printJson({ cluster, machines })

  const rows = machines.map(({ name, source, value }) => [
    sanitizeText(name),
    source === 'unknown' ? '?' : formatSettingSummary(value),
    SOURCE_LABELS[source],
  ])
  context.print(`The cluster’s ${name}: ${formatSettingSummary(cluster)}`)
  context.print(tableText(['machine', 'in effect', 'from'], rows, context.terminal))
}

/** Formats a summary as its first value, followed by the others with their names: `hooks.slack.com (format slack)`. */
export function formatSettingSummary(summary: SettingSummary | null): string {
  if (summary === null) return 'none'
  const [mainEntry, ...otherEntries] = Object.entries(summary)
  const details = otherEntries.map((entry) => entry.join(' ')).join(', ')
  return sanitizeText(`${mainEntry?.[1]}${details && ` (${details})`}`)
}
