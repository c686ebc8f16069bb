/** Tells rollouts and failover about Longhorn's replicas, and makes their writes survive a power cut. */
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { readLonghornVolumes } from './longhorn-volumes.ts'
import { syncLonghornReplicas } from './synchronous-replicas.ts'

export const longhornFeature = ({ datastore }: FeatureContext): Feature => ({
  ...syncLonghornReplicas(() => datastore.facts().running),
  replicatedVolumes: readLonghornVolumes,
})
