/** Reads the part of the cluster settings that every key may see. */

import { printablePlan } from '../../config.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError } from '../../host/api/errors.ts'

type ReadableSettings = Awaited<ReturnType<DaemonClient['redactedSettings']>>

/** Prefers the full settings, because redaction can alter the text. */
export async function fetchReadableSettings(client: DaemonClient): Promise<ReadableSettings> {
  try {
    const { settings } = await client.settings()
    return { operators: settings.operators, readers: settings.readers ?? [], text: printablePlan(settings) }
  } catch (denial) {
    if (!(denial instanceof DaemonApiError && denial.code === 'MUSTER_E_API_RIGHT')) throw denial
    return await client.redactedSettings()
  }
}
