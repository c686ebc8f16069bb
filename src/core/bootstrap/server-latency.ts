/**
 * Sets this machine's server preference to `avoid` if its latency to the others is too high for etcd, so that it is the
 * last choice for the server role. A preference in the configuration takes precedence.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import type { Claim } from '../base/record.ts'
import type { Step } from '../base/step.ts'
import { SERVER_LATENCY_MAX_MS } from '../base/timing.ts'
import { planOf } from '../consensus/voters.ts'
import { renewRecord } from '../gossip/gossip.ts'
import { isMajorityOf } from '../plan/quorum.ts'
import { targetServerCount } from '../plan/server-choice.ts'
import type { NodeState } from '../state.ts'
import { eligibleBootstrapMembers } from './bootstrap.ts'

/** Updates the server preference. This must run before bootstrap, which chooses the servers from preferences. */
export function tickServerLatency(step: Step): void {
  const { state, now } = step
  const serverPreference = currentPreference(state, now)
  if (serverPreference === state.claim.serverPreference) return

  state.claim = { ...state.claim, serverPreference }
  renewRecord(step)
}

function currentPreference(state: NodeState, now: Millis): Claim['serverPreference'] {
  const { preference, latencies } = state
  if (preference !== 'neutral' || latencies.size === 0) return preference

  const plan = planOf(state)
  const isDistant = plan === null ? isFarFromBootstrapMembers(state, now) : isFarFromMost(state, plan.voters)
  return isDistant ? 'avoid' : 'neutral'
}

const isFar = ({ latencies }: NodeState, id: NodeId): boolean =>
  (latencies.get(id) ?? 0) > SERVER_LATENCY_MAX_MS

const isFarFromMost = (state: NodeState, servers: readonly NodeId[]): boolean =>
  !servers.includes(state.id) && isMajorityOf(servers.filter((id) => isFar(state, id)).length, servers.length)

/**
 * Whether this machine's latency to the others is too high for it to be a server of a new cluster. If two sites each
 * have enough machines, the servers are placed at the site of the machine that proposes the cluster first.
 *
 * A peer that is not connected yet never counts as near, because its latency is unknown.
 */
function isFarFromBootstrapMembers(state: NodeState, now: Millis): boolean {
  const eligibleMembers = eligibleBootstrapMembers(state, now)
  const farMembers = eligibleMembers.filter(({ id }) => isFar(state, id))
  const nearMembers = eligibleMembers.filter(
    ({ id }) => id === state.id || (state.links.has(id) && !isFar(state, id)),
  )
  const desiredServers = targetServerCount(state.settings.cluster.servers, eligibleMembers.length)

  if (farMembers.length === 0) return false
  return (
    nearMembers.length < desiredServers ||
    (farMembers.length >= desiredServers && farMembers[0] === eligibleMembers[0])
  )
}
