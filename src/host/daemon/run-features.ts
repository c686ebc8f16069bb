/** Starts the features, and connects them to the daemon. */

import { buildOriginOptions } from '../../config.ts'
import type { DaemonView } from '../api/handlers.ts'
import { createTlsCredentials } from '../api/remote/certificate.ts'
import { SYSTEM_CLOCK } from '../base/clock.ts'
import type { PeerClient } from '../net/rpc/peers.ts'
import { deriveSigningKey } from '../state/identity/crypto.ts'
import type { DaemonContext } from './context.ts'
import type { Feature, FeatureContext } from './feature.ts'
import { createControlPlane, type DaemonComponents } from './parts.ts'

export function runFeatures(
  daemon: DaemonContext,
  parts: DaemonComponents,
  view: DaemonView,
  { ask, send }: PeerClient,
  startFeatures: (context: FeatureContext) => readonly Feature[],
): void {
  const { config } = daemon
  const features = startFeatures({
    ...daemon,
    ...daemon.report,
    ...parts,
    ...createControlPlane(daemon, parts.distribution),
    self: daemon.identity.id,
    isNew: daemon.damaged === null && (daemon.durable?.genesis ?? null) === null,
    datastore: parts.distribution,
    view,
    clock: SYSTEM_CLOCK,
    members: parts.driver.clusterMembers,
    ask,
    send,
    onBug: daemon.bugs.report,
    origin: buildOriginOptions(config),
    settings: () => daemon.core.settings(),
    credentials: () => createTlsCredentials(deriveSigningKey(daemon.identity)),
    withoutSecrets: (text) => daemon.redactor.text(text),
  })

  for (const feature of features) {
    daemon.features.push(feature)
    daemon.cleanup.defer(async () => void (await feature.stop?.()))
    daemon.problemSources.push(() => feature.problems?.() ?? [])
    daemon.network.onOpen(async (network) => await feature.join?.(network))
  }
}
