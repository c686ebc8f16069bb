/** This node's WireGuard peers: all members of the plan, with the endpoints from their records. */

import { compareText } from './base/ids.ts'
import { departureOf, planOf } from './consensus/voters.ts'
import { recordOf } from './gossip/gossip.ts'
import type { MeshOrder } from './plan/orders.ts'
import { memberOf } from './plan/plan.ts'
import type { NodeState } from './state.ts'

export function meshOrder(state: NodeState): MeshOrder | null {
  const plan = planOf(state)
  const left = departureOf(state)
  const self = plan === null ? undefined : (memberOf(plan, state.id) ?? left)
  if (plan === null || self === undefined || (state.blocked !== null && left === undefined)) return null
  return {
    mode: plan.settings.vpnMode,
    address: self.address,
    cidr: plan.settings.vpnCidr,
    network: state.settings.network,
    name: left === undefined ? self.name : null,
    peers: (left === undefined ? plan.members : [])
      .filter((member) => member.id !== state.id)
      .map(({ id, name, address, wireguardKey }) => {
        const { endpoints = [], session = null } = recordOf(state, id) ?? {}
        return { id, name, address, wireguardKey, endpoints, session }
      }),
  }
}

/** A member's key never changes, and is left out. */
export const meshOrderText = ({ mode, address, cidr, name, peers }: MeshOrder): string =>
  [
    ...[mode, address, cidr, name],
    ...peers.map(
      (peer) => `${peer.id} ${peer.name} ${peer.address} ${peer.endpoints.join()} ${peer.session}`,
    ),
  ].join('\n')

export interface MeshName {
  /** In full: `rack-2.shop-12.muster`. */
  readonly name: string
  readonly address: string
}

/** Top-level domain of all names. Nobody can register it. */
const TOP = 'muster'

/** Without a mesh the addresses are the LAN's own, and so are their names. */
export function meshNames({ mode, network, name, address, peers }: MeshOrder): readonly MeshName[] {
  if (mode === 'none' || name === null) return []
  return [{ name, address }, ...peers]
    .map((member) => ({ name: `${member.name}.${network}.${TOP}`, address: member.address }))
    .sort((a, b) => compareText(a.name, b.name))
}
