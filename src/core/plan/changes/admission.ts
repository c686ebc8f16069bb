/**
 * Admits nodes to the plan. Each new node is assigned its name and address once, permanently (rule 5 of
 * docs/protocol.md).
 */

import { sortedBy } from '../../base/codec.ts'
import type { Crypto } from '../../base/crypto.ts'
import type { NodeId } from '../../base/ids.ts'
import { type SignedRecord, verifyRecord } from '../../base/record.ts'
import type { Member } from '../genesis.ts'
import { assignAddress, isOutOfAddresses } from '../mesh-addresses.ts'
import { uniqueName } from '../node-names.ts'
import { departedOf, memberOf, type NextPlanBuilder, type Plan } from '../plan.ts'
import { countsTowardsQuorum, takenNames } from './membership.ts'

export function admitNode(
  crypto: Crypto,
  plan: Plan,
  signedRecord: SignedRecord,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  if (departedOf(plan, signedRecord.record.id) !== undefined) {
    return readmit(crypto, plan, signedRecord, buildNextPlan)
  }

  const isAdmissionOpen = plan.settings.admission === 'open'
  const changes =
    isAdmissionOpen && admissionError(crypto, plan, signedRecord) === null
      ? admitMember(plan, signedRecord, false)
      : null
  return changes === null ? null : buildNextPlan(changes, signedRecord.record.id, 'admitted')
}

/** Whether the node is a server that was removed as dead and may rejoin, which needs no approval. */
export function mayRejoin(plan: Plan, id: NodeId): boolean {
  const departure = departedOf(plan, id)
  return (
    departure?.why === 'dead' &&
    departure.successor === null &&
    departure.freed === null &&
    !countsTowardsQuorum(plan, id) &&
    plan.members.length < plan.settings.maxNodes &&
    !plan.members.some(({ name }) => name === departure.name)
  )
}

/**
 * Readmits, as an agent, a server that was removed as dead. A machine that returns twice is excluded from automatic
 * promotion, so that machines which are switched off every night do not keep becoming servers.
 */
function readmit(
  crypto: Crypto,
  plan: Plan,
  signedRecord: SignedRecord,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { id, claim } = signedRecord.record
  const departure = departedOf(plan, id)
  if (departure === undefined || !mayRejoin(plan, id) || !verifyRecord(crypto, signedRecord)) return null
  if (isTooOldForLevel(plan, signedRecord)) return null

  const { name, address } = departure
  const { sealKey, wireguardKey } = claim
  const mayServe = !plan.history.some(({ cause, node }) => cause === 'readmitted' && node === id)
  const member: Member = { id, name, address, role: 'agent', mayServe, sealKey, wireguardKey }

  const changes = {
    members: sortedBy([...plan.members, member], (entry) => entry.id),
    departed: plan.departed.filter((other) => other !== departure),
  }
  return buildNextPlan(changes, id, 'readmitted')
}

export const isTooOldForLevel = ({ level = 0 }: Plan, { record }: SignedRecord): boolean =>
  record.rules < level

export function admissionError(crypto: Crypto, plan: Plan, signedRecord: SignedRecord): string | null {
  const { record } = signedRecord
  const departure = departedOf(plan, record.id)
  if (departure !== undefined) {
    return departure.why === 'revoked' ? 'it was revoked' : 'it has left the cluster'
  }

  if (memberOf(plan, record.id) !== undefined) return 'it is already a member'
  if (!verifyRecord(crypto, signedRecord)) return 'its record is not signed by it'
  if (isTooOldForLevel(plan, signedRecord)) {
    return `its muster is too old for the cluster’s format level ${plan.level}`
  }

  if (plan.members.length >= plan.settings.maxNodes) {
    return `the cluster already has its maximum of ${plan.settings.maxNodes} node${plan.settings.maxNodes === 1 ? '' : 's'}`
  }
  const isFull = isOutOfAddresses(plan.settings, plan.nextAddress)
  return isFull ? `all addresses of ${plan.settings.vpnCidr} have been assigned` : null
}

/**
 * Adds a member, always as an agent, so that a node cannot obtain the servers' secrets just by joining (rule 9 of
 * docs/protocol.md).
 */
export function admitMember(
  plan: Plan,
  { record }: SignedRecord,
  mayServe: boolean,
): Pick<Plan, 'members' | 'nextAddress'> {
  const member: Member = {
    id: record.id,
    name: uniqueName(record.claim.name, record.id, takenNames(plan)),
    address: assignAddress(plan.settings, plan.nextAddress, record.claim),
    role: 'agent',
    mayServe,
    sealKey: record.claim.sealKey,
    wireguardKey: record.claim.wireguardKey,
  }

  return {
    members: sortedBy([...plan.members, member], (entry) => entry.id),
    nextAddress: plan.nextAddress + 1,
  }
}
