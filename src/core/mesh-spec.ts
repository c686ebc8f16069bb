/** Computes this node's WireGuard peers: all members of the plan, with the endpoints from their gossip records. */

import { compareText } from './base/ids.ts'
import { departureOf, planOf } from './consensus/voters.ts'
import { recordOf } from './gossip/gossip.ts'
import { memberOf } from './plan/plan.ts'
import type { MeshSpec } from './plan/specs.ts'
import type { NodeState } from './state.ts'

export function buildMeshSpec(state: NodeState): MeshSpec | null {
  const plan = planOf(state)
  const departure = departureOf(state)
  const self = plan === null ? undefined : (memberOf(plan, state.id) ?? departure)
  if (plan === null || self === undefined || (state.blocked !== null && departure === undefined)) return null

  return {
    mode: plan.settings.vpnMode,
    address: self.address,
    cidr: plan.settings.vpnCidr,
    network: state.settings.network,
    name: departure === undefined ? self.name : null,
    peers: (departure === undefined ? plan.members : [])
      .filter((member) => member.id !== state.id)
      .map(({ id, name, address, wireguardKey }) => {
        const { endpoints = [], session = null } = recordOf(state, id) ?? {}
        return { id, name, address, wireguardKey, endpoints, session }
      }),
  }
}

/** Serialises the mesh configuration to detect changes. WireGuard keys are omitted, because they never change. */
export const meshSpecText = ({ mode, address, cidr, name, peers }: MeshSpec): string =>
  [
    ...[mode, address, cidr, name],
    ...peers.map(
      (peer) => `${peer.id} ${peer.name} ${peer.address} ${peer.endpoints.join()} ${peer.session}`,
    ),
  ].join('\n')

export interface MeshName {
  /** The fully qualified host name, such as `rack-2.shop-12.muster`. */
  readonly name: string
  readonly address: string
}

/** The top-level domain of all mesh host names. It cannot be registered in the public DNS. */
const MESH_TOP_LEVEL_DOMAIN = 'muster'

/** Returns the members' mesh host names. Without a mesh there are none, because the LAN provides the names. */
export function meshNames({ mode, network, name, address, peers }: MeshSpec): readonly MeshName[] {
  if (mode === 'none' || name === null) return []
  return [{ name, address }, ...peers]
    .map((member) => ({
      name: `${member.name}.${network}.${MESH_TOP_LEVEL_DOMAIN}`,
      address: member.address,
    }))
    .sort((a, b) => compareText(a.name, b.name))
}
