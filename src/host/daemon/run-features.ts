/** Starts the features, and connects them to the daemon. */

import { originOptionsOf } from '../../config.ts'
import type { DaemonView } from '../api/handlers.ts'
import { credentialsOf } from '../api/remote/certificate.ts'
import { SYSTEM_CLOCK } from '../base/clock.ts'
import type { PeerClient } from '../net/rpc/peers.ts'
import { signingKeyOf } from '../state/identity/crypto.ts'
import type { DaemonContext } from './context.ts'
import type { Feature, FeatureContext } from './feature.ts'
import { controlPlaneOf, type Parts } from './parts.ts'

export function runFeatures(
  base: DaemonContext,
  parts: Parts,
  view: DaemonView,
  { ask, send }: PeerClient,
  start: (context: FeatureContext) => readonly Feature[],
): void {
  const { config } = base
  const features = start({
    ...base,
    ...base.report,
    ...parts,
    ...controlPlaneOf(base, parts.distribution),
    self: base.identity.id,
    isNew: base.damaged === null && (base.durable?.genesis ?? null) === null,
    datastore: parts.distribution,
    view,
    clock: SYSTEM_CLOCK,
    members: parts.driver.clusterMembers,
    ask,
    send,
    onBug: base.bugs.note,
    origin: originOptionsOf(config),
    settings: () => base.core.settings(),
    credentials: () => credentialsOf(signingKeyOf(base.identity)),
    withoutSecrets: (text) => base.redactor.text(text),
  })
  for (const feature of features) {
    base.features.push(feature)
    base.opened.defer(async () => void (await feature.stop?.()))
    base.problems.push(() => feature.problems?.() ?? [])
    base.network.onOpen(async (network) => await feature.join?.(network))
  }
}
