/**
 * Checks rules 3, 5, 9 and 10 for plans. Certified plans are unique, form a chain that loses no entry, and were signed
 * by majorities of both the old and the new voters.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Genesis } from '../../src/core/plan/genesis.ts'
import type { CommittedPlan, Plan } from '../../src/core/plan/plan.ts'
import { isOnlyVoter } from '../engine/voters.ts'
import { contentOf, short } from './contents.ts'
import { unexplained } from './steps.ts'
import type { CommandLog, Copies, GenerationOracle, PlanOracle, ReplicationOracle } from './types.ts'
import type { Violate } from './watch.ts'

interface ClusterGeneration {
  readonly genesis: Genesis
  readonly plans: Map<number, CommittedPlan>
  readonly indexes: number[]
  readonly addresses: Map<string, NodeId>
  readonly owners: Map<NodeId, string>
  /** The first plan index at which each node was revoked. */
  readonly revoked: Map<NodeId, number>
  readonly names: Map<string, NodeId>
}

/** The kinds of history entry that change the voters. */
const CHANGES_VOTERS: ReadonlySet<string> = new Set(['promote', 'promoted', 'left'])

export function createPlanOracle(
  violate: Violate,
  replication: ReplicationOracle,
  byzantineIds: ReadonlySet<NodeId>,
  copies: Copies,
  commands: CommandLog,
  beginnings: GenerationOracle,
): PlanOracle {
  const eras = new Map<string, ClusterGeneration>()
  const done = new Map<string, Set<string>>()
  const seen = new Set<string>()
  const served = new Set<NodeId>()
  const absent = new Set<NodeId>()
  let returns = 0
  let highest = 0
  let newest: CommittedPlan | null = null

  const generationOf = (certified: CommittedPlan, genesis: Genesis): ClusterGeneration => {
    const { era } = certified.plan
    let entry = eras.get(era)
    if (entry === undefined) {
      // The previous generation's addresses stay reserved, even if no survivor knows them. Their nodes may get new
      // ones.
      const before = eras.get(beginnings.originOf(era)?.before ?? '')
      entry = {
        genesis,
        plans: new Map(),
        indexes: [],
        addresses: new Map(before?.addresses),
        owners: new Map(),
        revoked: new Map(),
        names: new Map(),
      }
      eras.set(era, entry)
    }
    return entry
  }

  const checkContent = (era: ClusterGeneration, { plan, index }: CommittedPlan): void => {
    commands.checkHistory(plan.history, (at) => era.plans.get(era.indexes.findLast((i) => i < at) ?? 0)?.plan)
    const names = new Set<string>()
    for (const member of plan.members) {
      if (names.has(member.name)) violate(5, `two members are called ${member.name} in plan ${index}`)
      names.add(member.name)
      const named = era.names.get(member.name)
      const before = plan.departed.find(({ id }) => id === named)
      // A name may be reused if the plan records that its owner was renamed, replaced or revoked.
      const isHanded = before?.freed != null || before?.why === 'replaced' || before?.why === 'revoked'
      const passedOn = before === undefined || isHanded
      if (named !== undefined && named !== member.id && !passedOn)
        violate(5, `${member.name} is ${member.id} in plan ${index}, and was ${named}, who left`)
      era.names.set(member.name, member.id)
      const owner = era.addresses.get(member.address)
      const address = era.owners.get(member.id)
      if ((owner ?? member.id) !== member.id || (address ?? member.address) !== member.address) {
        violate(5, `${member.address} is ${member.id}'s in plan ${index}, and was ${owner ?? member.id}'s`)
      }
      era.addresses.set(member.address, member.id)
      era.owners.set(member.id, member.address)
      const isServer = member.role === 'server'
      if (isServer) served.add(member.id)
      if (isServer && (!mayServe(era, plan, member.id) || !plan.voters.includes(member.id)))
        violate(9, `${member.id} became a server`)
      if (index > (era.revoked.get(member.id) ?? index))
        violate(10, `${member.id} was revoked, and is in plan ${index}`)
    }
    const isAuthorized = (id: NodeId): boolean =>
      plan.members.some((member) => member.id === id && member.role === 'server') ||
      (plan.act?.kind === 'remove' && plan.act.node === id) ||
      plan.departed.some((left) => left.id === id && left.why === 'revoked')
    const intruder = plan.voters.find((id) => !isAuthorized(id))
    if (intruder !== undefined) violate(9, `${intruder} votes in plan ${index}, but is not a server`)
    // A revoked node may come back with another key, as long as it knows the current token.
    const knows = plan.departed.some(
      ({ why, generation }) => why === 'revoked' && generation === plan.agentGeneration,
    )
    if (knows && plan.settings.admission === 'open')
      violate(10, `a node was revoked, but plan ${index} has open admission`)
    for (const { id, why } of plan.departed) {
      if (why === 'revoked') era.revoked.set(id, Math.min(index, era.revoked.get(id) ?? index))
    }
    const { clusterId, members, initialiser } = plan.datastore
    const servers = [
      ...members,
      ...(initialiser === null ? [] : [initialiser]),
      ...(plan.act === null || plan.act.kind === 'run' ? [] : [plan.act.node]),
    ]
    const nonServer = servers.find((id) => !mayServe(era, plan, id) && !era.revoked.has(id))
    if (nonServer !== undefined) violate(9, `plan ${index} gives ${nonServer} a part in the datastore`)
    if (clusterId !== null) {
      const ids = done.get(plan.era) ?? new Set()
      ids.add(clusterId)
      done.set(plan.era, ids)
      if (ids.size > 1 && !commands.isSnapshotWanted)
        violate(4, `two datastores are recorded as done: ${[...ids].join(' and ')}`)
    }
  }

  /** Checks two consecutive plans. One entry must not make a change that requires two. */
  const checkStep = (lower: CommittedPlan, higher: CommittedPlan, where: string, by: NodeId): void => {
    const wrong = unexplained(lower.plan, higher.plan)
    if (wrong !== null) violate(3, `${wrong} between ${where}`)
    const [before, after] = [lower.plan.voters, higher.plan.voters]
    const changed = [
      ...before.filter((id) => !after.includes(id)),
      ...after.filter((id) => !before.includes(id)),
    ]
    if (changed.length > 1) violate(3, `${changed.join(' and ')} change the voters at once between ${where}`)
    if (changed.length > 0) commands.counts('changes of the voters')
    // Ongaro's correction of 2015: a leader certifies an entry of its own before it changes the voters.
    const begun = higher.plan.history.findLast(({ cause }) => CHANGES_VOTERS.has(cause))
    if (changed.length > 0 && begun !== undefined && begun.term !== lower.term)
      violate(3, `the voters change in term ${begun.term}, after no plan of that term, between ${where}`)
    // After a token rotation, a revoked node's secrets are useless.
    const wasRevoked = lower.plan.departed.some(
      ({ why, generation }) => why === 'revoked' && generation === higher.plan.agentGeneration,
    )
    const isClosed =
      lower.plan.settings.admission === 'approve' && higher.plan.settings.admission === 'approve'
    // A server that was replaced while it was down does not count as a new node.
    const isKnown = (id: NodeId): boolean =>
      lower.plan.members.some((member) => member.id === id) ||
      lower.plan.departed.some((left) => left.id === id && left.why === 'dead')
    const isNew = (id: NodeId): boolean => !isKnown(id)
    const unapproved = higher.plan.members.find(({ id }) => isNew(id) && !commands.approved.has(id))
    if (wasRevoked && unapproved !== undefined)
      violate(10, `${unapproved.id} joined between ${where}, unapproved after a revocation`)
    if (isClosed && unapproved !== undefined)
      violate(9, `${unapproved.id} joined between ${where}, unapproved`)
    const { act } = higher.plan
    const isNewLock = act !== null && act.attempt !== lower.plan.act?.attempt
    if (isNewLock && act.kind === 'remove') commands.removalBegan(lower.plan, act, by)
  }

  /** Whether the node is an initial member, or was approved or promoted by an operator. */
  const mayServe = (era: ClusterGeneration, plan: Plan, id: NodeId): boolean =>
    era.genesis.members.some((member) => member.id === id) ||
    commands.approvedAsServers.has(id) ||
    plan.settings.promote === 'any'

  const checkOrder = (lower: CommittedPlan, higher: CommittedPlan, by: NodeId): void => {
    const where = `${lower.term}.${lower.index} and ${higher.term}.${higher.index}`
    if (higher.term < lower.term) violate(3, `terms go back between the certified plans ${where}`)
    const last = lower.plan.history.at(-1)
    const first = higher.plan.history[0]
    const wouldStillShow =
      last !== undefined && (higher.plan.history.length < 64 || (first?.index ?? 0) < last.index)
    if (wouldStillShow) {
      const text = JSON.stringify(last)
      if (!higher.plan.history.some((entry) => JSON.stringify(entry) === text)) {
        violate(3, `the change '${last.cause}' of a certified plan is lost between ${where}`)
      }
    }
    const ids = new Set([...higher.plan.members, ...higher.plan.departed].map(({ id }) => id))
    const missing = lower.plan.members.find((member) => !ids.has(member.id))
    if (missing !== undefined) violate(3, `${missing.id} is lost between ${where}`)
    if (higher.index === lower.index + 1) checkStep(lower, higher, where, by)
    if (higher.plan.nextAddress < lower.plan.nextAddress)
      violate(5, `the address counter goes back between ${where}`)
    if (higher.plan.acts < lower.plan.acts) violate(3, `the lock counter decreases between ${where}`)
    const isDropped = commands.isSnapshotWanted && higher.plan.os?.restore?.isBegun === true
    if (lower.plan.datastore.clusterId !== null && higher.plan.datastore.clusterId === null && !isDropped) {
      violate(4, `the datastore is forgotten between ${where}`)
    }
  }

  /** Whether the later plan's generation descends from the earlier plan's, directly or indirectly. */
  const follows = (later: CommittedPlan, earlier: CommittedPlan): boolean => {
    let era = beginnings.originOf(later.plan.era)?.before
    while (era !== undefined && era !== earlier.plan.era) era = beginnings.originOf(era)?.before
    return era !== undefined
  }

  /** A generation's first plan has no certificate, but the plan on which it builds must have one. */
  const checkBeginning = (
    { plan }: CommittedPlan,
    { before, index, base }: NonNullable<ReturnType<GenerationOracle['originOf']>>,
  ): void => {
    const known = eras.get(before)?.plans.get(index)
    if (known === undefined || contentOf(known.plan) !== base)
      violate(3, `a generation begins on plan ${index}, which was never certified`)
    const given = eras.get(before)
    const highestGiven = Math.max(
      ...[...(given?.plans.values() ?? [])].map((certified) => certified.plan.nextAddress),
    )
    if (plan.nextAddress <= highestGiven && plan.settings.vpnMode === 'wireguard')
      violate(
        5,
        `a generation counts addresses from ${plan.nextAddress}, and ${highestGiven - 1} was given before`,
      )
  }

  const advance = (certified: CommittedPlan): void => {
    const members = new Set(certified.plan.members.map(({ id }) => id))
    for (const id of members) if (absent.delete(id)) returns += 1
    for (const { id } of newest?.plan.members ?? []) if (!members.has(id)) absent.add(id)
    newest = certified
  }

  const note = (id: NodeId, certified: CommittedPlan, founders: Genesis): void => {
    const content = contentOf(certified.plan)
    const key = `${certified.plan.era} ${certified.term}.${certified.index} ${content}`
    if (seen.has(key)) return
    seen.add(key)
    const era = generationOf(certified, founders)
    const { index, term } = certified
    const isLater = newest === null || index > newest.index || follows(certified, newest)
    if (isLater && (newest === null || !follows(newest, certified))) advance(certified)
    highest = newest?.index ?? 0
    const known = era.plans.get(index)
    if (known !== undefined && contentOf(known.plan) !== content) {
      violate(3, `two plans are certified at index ${index}, in terms ${known.term} and ${term}`)
    }
    const beginning = beginnings.originOf(certified.plan.era)
    if (beginning !== null && index === beginning.index + 1) checkBeginning(certified, beginning)
    else if (index > 0) {
      const signers = replication.signersOf({ term, index }, content)
      const before = era.indexes.filter((other) => other < index).at(-1) ?? 0
      // Not every plan of a batch reaches a disk, so take the previous voters from the chain.
      const skipped = certified.chain.findLast((change) => change.index > before && change.index < index)
      const old = skipped?.voters ?? era.plans.get(before)?.plan.voters ?? era.genesis.voters
      const signedOf = (voters: readonly NodeId[]): NodeId[] =>
        voters.filter((voter) => signers.has(voter) || byzantineIds.has(voter))
      const signed = signedOf([...new Set([...old, ...certified.plan.voters])])
      const isMajority = (voters: readonly NodeId[]): boolean => signedOf(voters).length * 2 > voters.length
      if (!isMajority(old) || !isMajority(certified.plan.voters)) {
        violate(
          9,
          `${id} holds plan ${short(content)} at ${term}.${index}, signed by ${signed.join(', ') || 'nobody'}`,
        )
      }
    }
    checkContent(era, certified)
    era.plans.set(index, certified)
    const at = era.indexes.findIndex((other) => other >= index)
    if (at < 0) era.indexes.push(index)
    else if (era.indexes[at] !== index) era.indexes.splice(at, 0, index)
    const place = era.indexes.indexOf(index)
    const lower = era.plans.get(era.indexes[place - 1] ?? -1)
    const higher = era.plans.get(era.indexes[place + 1] ?? -1)
    if (lower !== undefined) checkOrder(lower, certified, id)
    if (higher !== undefined) checkOrder(certified, higher, id)
  }

  return {
    done: () => new Set([...done.values()].flatMap((ids) => [...ids])),
    highestIndex: () => highest,
    returns: () => returns,
    newest: () => newest,
    wereServers: () => served,
    beganInTerm: (era) => {
      const beginning = beginnings.originOf(era)
      return beginning === null
        ? null
        : (eras.get(beginning.before)?.plans.get(beginning.index)?.term ?? null)
    },
    ownerOf: (era, address) => eras.get(era)?.addresses.get(address),
    hadMember: (era, id, from, to) =>
      [...(eras.get(era)?.plans.values() ?? [])].some(
        ({ index, plan }) => index >= from && index <= to && plan.members.some((member) => member.id === id),
      ),
    logged: (machine, event, fields) => {
      // A node that sees two conflicting plans proves that some rule was violated.
      if (event === 'plan.conflict')
        violate(3, `${machine.keys.id} is in conflict: ${String(fields.message)}`)
      // A false report of a stale or cloned disk stops a node needlessly.
      const isCopied = copies.has(machine.keys.id)
      if ((event === 'state.restored' || event === 'node.cloned') && !isCopied) {
        violate(11, `${machine.keys.id} wrongly reports a copied disk (${event})`)
      }
    },
    persisted: (id, durable, before) => {
      const { certified } = durable
      const held = before?.certified ?? null
      if (certified === held) return
      // A recovery may discard entries that the survivors did not have.
      const isOne = certified?.plan.era === held?.plan.era
      if (certified === null || (held !== null && isOne && certified.index < held.index)) {
        violate(3, `${id} went back from plan ${held?.index} to ${certified?.index ?? 'none'}`)
        return
      }
      if (durable.genesis === null) return
      // A leader that becomes the only voter can certify further entries before its next write. The entry that changed
      // the voters is then on disk only as a signed entry, and the chain omits it if it restores an earlier voter set.
      const signed = before?.voting.accepted
      const isSkipped = isOne && signed?.term === certified.term && signed.index < certified.index
      if (isSkipped && held !== null && [signed, certified].every(({ plan }) => isOnlyVoter(id, plan.voters)))
        note(id, { ...held, ...signed }, durable.genesis.genesis)
      note(id, certified, durable.genesis.genesis)
    },
  }
}
