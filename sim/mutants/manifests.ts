/** Planted bugs in the manifest lease (rule 13). */
import type { Mutant } from './mutant.ts'

export const manifestMutants: readonly Mutant[] = [
  {
    seedKind: 'manifests',
    name: 'manifests: a new leader renews its lease before its term has an entry',
    schedule: 'manifests-a-heartbeat-of-another-term-renews-the-lease',
    file: 'datastore/manifest-lease.ts',
    from: 'term === state.replication.leaderTerm ? now : null',
    to: 'now',
  },
  {
    seedKind: 'manifests',
    name: 'manifests: a heartbeat of another term renews the lease',
    file: 'datastore/manifest-lease.ts',
    from: ' && heartbeat.term === term',
    to: '',
  },
  {
    seedKind: 'manifests',
    name: 'manifests: a new version is applied before an unreachable server’s lease expires',
    schedule: 'manifests-a-new-version-skips-the-handover-delay',
    file: 'datastore/manifest-lease.ts',
    from: 'renewedAt - manifest.at >= MANIFEST_HANDOVER_DELAY_MS',
    to: 'renewedAt >= manifest.at',
  },
  {
    seedKind: 'manifests',
    name: 'manifests: a new version is applied before all servers have the plan',
    schedule: 'manifests-a-new-version-skips-the-handover-delay',
    file: 'consensus/heartbeats.ts',
    from: 'return Math.min(localIndex, ...otherVoters',
    to: 'return Math.max(-1, ...otherVoters',
  },
  {
    seedKind: 'manifests',
    name: 'manifests: a new version skips the handover delay',
    file: 'datastore/manifest-lease.ts',
    from: ' && sha256 === manifest.sha256',
    to: '',
  },
  {
    seedKind: 'manifests',
    name: 'manifests: the last heartbeat renews the lease for ever',
    schedule: 'manifests-a-new-version-skips-the-handover-delay',
    file: 'datastore/manifest-lease.ts',
    from: '? heartbeat.at : null',
    to: '? now : null',
  },
]
