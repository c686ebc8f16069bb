/** Names the ports that an app would take from muster or Kubernetes, before the app is applied. */

import type { Context } from '../../../cli/framework/context.ts'
import { appPortConflicts, appPorts, mayTakePorts } from '../../../config/manifest/app-ports.ts'
import {
  distributionPorts,
  hasServiceLb,
  ingressPorts,
  type PortUse,
} from '../../../core/kubernetes/host-ports.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { WORKLOAD_ROUTES } from '../api.ts'
import { cacheByManifest } from './parse-cache.ts'

const cachedAppPorts = cacheByManifest(appPorts)

/** Returns the warnings that the user must confirm. A conflict with k3s' ingress is only printed, because it is uncertain. */
export async function portWarnings(text: string, client: DaemonClient, context: Context): Promise<string[]> {
  if (!mayTakePorts(text)) return []

  const { settings } = await client.settings()
  const { ports: ownPorts } = await client.routes(WORKLOAD_ROUTES).musterPorts()

  const wantedPorts = cachedAppPorts(text, hasServiceLb(settings))
  const describe = (takenPorts: readonly PortUse[]): string[] =>
    appPortConflicts(wantedPorts, takenPorts).map(({ message, hint }) => `${message}: ${hint}`)

  for (const conflict of describe(ingressPorts(settings))) {
    context.printNote(`warning: ${conflict}, use an Ingress, or disable Traefik`)
  }
  return describe([...ownPorts, ...distributionPorts(settings)]).map(
    (conflict) => `Port conflict: ${conflict}.`,
  )
}
