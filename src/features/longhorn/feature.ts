/**
 * Integrates Longhorn: protects a volume's last replica, reports replicas to rollouts and failover, and syncs writes.
 */

import { existsSync } from 'node:fs'
import * as z from 'zod'
import { isKubernetes } from '../../core/base/settings.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { uncheckedData } from '../../host/departure/data-saver.ts'
import { handleCall, peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { queryVolumes } from '../../host/observe/diagnostic-calls.ts'
import { lastReplicas } from './last-replicas.ts'
import { readLonghornVolumes } from './longhorn-volumes.ts'
import { syncLonghornReplicas } from './synchronous-replicas.ts'

/** Longhorn installs its engine here on every machine, whichever disks hold the replicas. */
const INSTALLATION_DIRECTORY = '/var/lib/longhorn'
const IS_INSTALLED_CALL = peerCall({
  about: 'longhorn',
  request: z.object({}),
  item: z.boolean(),
  timeoutMs: 5_000,
})

export const longhornFeature = (context: FeatureContext): Feature => ({
  ...syncLonghornReplicas(() => context.datastore.observedState().running),
  replicatedVolumes: readLonghornVolumes,
  peerCalls: [handleCall(IS_INSTALLED_CALL, () => [existsSync(INSTALLATION_DIRECTORY)])],
  async departingData({ kind, node, name, isReachable }) {
    // A demoted server stays in the cluster with its replicas.
    if (kind === 'demote' || !isKubernetes(context.settings().distribution)) return []

    const volumes = await queryVolumes(context)
    if (volumes !== null) {
      const lock = context.driver.plan()?.act
      const leavingNode = lock?.kind === 'remove' && lock.why !== 'demoted' ? lock.node : null
      const stayingMembers = context
        .members()
        .filter(({ id, alive }) => alive && id !== node && id !== leavingNode)
      return lastReplicas(
        volumes,
        name,
        stayingMembers.map((member) => member.name),
      )
    }

    // Longhorn's replicas could not be listed, so this machine might have a volume's last replica. That is ruled out
    // only if it has never run Longhorn and its disk will not be erased.
    const mayAsk = isReachable && kind !== 'erase'
    const isHarmless = mayAsk && (await itemFrom(context.ask, node, IS_INSTALLED_CALL, {})) === false
    return isHarmless ? [] : [uncheckedData(name, 'Kubernetes does not answer')]
  },
})
