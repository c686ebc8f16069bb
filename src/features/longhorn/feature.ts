/**
 * Integrates Longhorn: protects a volume's last replica, reports replicas to rollouts and failover, and syncs writes.
 */

import { existsSync } from 'node:fs'
import * as z from 'zod'
import { isKubernetes } from '../../core/base/settings.ts'
import { lastReplicaVeto, unknownVolumesVeto } from '../../core/status/apps/volumes.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { queryVolumes } from '../../host/observe/diagnostic-calls.ts'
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
  async veto({ kind, node }) {
    // Never block a reboot here, because a rollout already waits for degraded volumes (core/rollouts/apps-wait.ts).
    if (kind === 'reboot' || !isKubernetes(context.settings().distribution)) return null

    const lock = context.driver.plan()?.act
    const leavingNode = lock?.kind === 'remove' && lock.why !== 'demoted' ? lock.node : null
    // List the machines whose Longhorn replicas count. An unreachable machine may be removed without a replica check,
    // because its replicas cannot be copied anyway. Erasing a machine is always checked.
    const usableMembers = context
      .members()
      .filter(({ id, alive }) => (id === node ? alive || kind === 'erase' : alive && id !== leavingNode))
    const machine = usableMembers.find(({ id }) => id === node)?.name
    if (machine === undefined) return null

    const volumes = await queryVolumes(context)
    if (volumes !== null) {
      return lastReplicaVeto(
        volumes,
        machine,
        usableMembers.map(({ name }) => name),
      )
    }

    // Longhorn's replicas could not be listed, so this machine might have a volume's last replica. Allow its removal
    // only if it has never run Longhorn and its disk will not be erased.
    const isHarmless =
      kind !== 'erase' && (await itemFrom(context.ask, node, IS_INSTALLED_CALL, {})) === false
    return isHarmless ? null : unknownVolumesVeto(machine)
  },
})
