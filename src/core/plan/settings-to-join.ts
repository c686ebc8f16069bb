/**
 * Chooses the settings for a server that joins k3s during a rollout. The settings must match those of the server being
 * joined, or k3s exits with "critical configuration value mismatch between servers". After joining, the new server gets
 * the newest settings.
 */

import type { NodeId } from '../base/ids.ts'
import { clusterK3sSettings } from '../kubernetes/k3s-settings.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import type { Plan } from './plan.ts'
import { findRevision, newestSettings, revisionsInUse } from './revisions.ts'
import type { Revision } from './settings-rollout.ts'

export interface JoinSettings {
  readonly revision: Revision
  /**
   * The existing servers through which a new server can join, because their k3s settings are compatible with its own.
   */
  readonly compatibleServers: readonly NodeId[]
}

/**
 * Chooses the settings for a server that joins during a settings rollout, because k3s rejects a server whose settings
 * differ. Picks the newest that match an existing server, preferably a reachable one. Null if all servers match the
 * target.
 */
export function buildJoinSettings(plan: Plan, isReachable: (member: NodeId) => boolean): JoinSettings | null {
  const target = newestSettings(plan)
  if (plan.settings.distribution !== 'k3s' || target === null) return null

  const { members } = plan.datastore
  const keysByServer = new Map(members.map((id) => [id, compatibilityKey(findRevision(plan, id)?.settings)]))
  if (new Set([...keysByServer.values(), compatibilityKey(target.settings)]).size === 1) return null

  const compatibleServers = ({ settings }: Revision): NodeId[] =>
    members.filter((id) => keysByServer.get(id) === compatibilityKey(settings))

  // Skip replaced settings that no server runs. They may be broken, and the operator can no longer correct them.
  const usableRevisions = new Set([target.revision, ...members.map((id) => findRevision(plan, id)?.revision)])
  const joinable = revisionsInUse(plan).filter(
    (candidate) => usableRevisions.has(candidate.revision) && compatibleServers(candidate).length > 0,
  )
  const revision = joinable.find((candidate) => compatibleServers(candidate).some(isReachable)) ?? joinable[0]
  return revision === undefined ? null : { revision, compatibleServers: compatibleServers(revision) }
}

/** The flags that must match between k3s servers (`CriticalControlArgs`), except those that muster sets. */
const CRITICAL_FLAGS = [
  'cluster-cidr',
  'service-cidr',
  'cluster-dns',
  'cluster-domain',
  'disable',
  'disable-cloud-controller',
  'disable-helm-controller',
  'disable-network-policy',
  'secrets-encryption',
  'secrets-encryption-provider',
  'flannel-ipv6-masq',
  'flannel-ip-masq-disable-random-fully',
  'flannel-external-ip',
  'egress-selector-mode',
  'supervisor-metrics',
]

/**
 * Returns a key that is equal for k3s servers that can join each other. The key includes the k3s version, because newer
 * versions require more settings to match.
 */
function compatibilityKey(settings: KubernetesSettings | undefined): string {
  if (settings === undefined) return ''

  const { version, flannel, registry, server } = settings
  const effective = clusterK3sSettings(settings, 'server')
  const flags = CRITICAL_FLAGS.map((flag) => effective.items(flag).sort())

  return JSON.stringify([version, flannel, registry, server.replaceArgs, flags])
}
