/** Determines which actions the daemon would accept from this dashboard, so that it offers no others. */

import type { OperatorKey } from '../../../cli/operator/operator-key.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'

/** Returns why the cluster refuses all commands of this dashboard, or null if it accepts them. */
export async function readOnlyReason(
  { self }: StatusDocument,
  key: OperatorKey | null,
  client: DaemonClient,
): Promise<string | null> {
  if (self.role === 'pending') return `${self.name} is not a member of a cluster`
  if (key === null) {
    return self.role === 'server'
      ? null
      : `${self.name} is an agent, so commands need an operator key (\`muster dashboard --key FILE\`)`
  }

  const { operators } = await client.redactedSettings()
  return operators.includes(key.operator) ? null : 'your key may not change this cluster'
}
