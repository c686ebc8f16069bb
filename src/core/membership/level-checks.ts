/**
 * Checks that the format level is raised only if every member is known to support the new level (rule 16 of
 * docs/protocol.md).
 */
import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import { BASE_FORMAT_LEVEL, FIRST_LEVEL, levelOf } from '../base/levels.ts'
import type { Step } from '../base/step.ts'
import { isReporting, reportedStatusOf } from '../consensus/heartbeats.ts'
import { recordOf } from '../gossip/gossip.ts'
import { isTooOld, updateHint } from '../gossip/release-compatibility.ts'
import { type CommandAnswer, refusedAnswer } from '../plan/commands.ts'
import type { Member } from '../plan/genesis.ts'
import { isImageOf } from '../plan/os.ts'
import { memberOf, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

/** Refuses to admit a machine among a command's targets whose release could not take part in the cluster. */
export function olderNewcomerError(
  state: NodeState,
  plan: Plan,
  targets: readonly NodeId[],
): CommandAnswer | null {
  for (const id of targets) {
    const record = recordOf(state, id)
    if (record === undefined || memberOf(plan, id) !== undefined || !isTooOld(state, record)) continue

    const { name } = record.claim
    return refusedAnswer(
      `${name} cannot be admitted: its muster is too old for this cluster`,
      updateHint(name),
    )
  }
  return null
}

/** Rejects a format level if any member is known to run a release that is too old for it. */
export function olderMembersError(state: NodeState, plan: Plan, level: number): CommandAnswer | null {
  const olderMembers = plan.members.filter(({ id }) => {
    const record = recordOf(state, id)
    return record !== undefined && record.rules < level
  })
  if (olderMembers.length === 0) return null

  return refusedAnswer(
    `muster on ${formatNames(olderMembers)} is too old for format level ${level}`,
    'update muster there first',
  )
}

/**
 * Checks that the format level can be raised. All members must be reachable, because an unreachable member may have
 * booted an OS image with an older muster release.
 */
export function raiseError({ state, now }: Step, plan: Plan, level: number): CommandAnswer | null {
  const unknownMembers = plan.members.filter(
    ({ id }) =>
      recordOf(state, id) === undefined ||
      (id !== state.id && (!isReporting(state, id, now) || reportedStatusOf(state, id) === undefined)),
  )
  if (unknownMembers.length === 0) {
    return olderMembersError(state, plan, level) ?? stagedImageError(state, plan)
  }

  return refusedAnswer(
    `cannot raise the format level: the muster version on ${formatNames(unknownMembers)} is unknown`,
    'bring each machine back online, or remove it with `muster node remove NAME`; see `muster status`',
    true,
  )
}

/**
 * Refuses to raise the format level while a new OS image is installed but not yet booted, because the muster release in
 * that image may not support the new level.
 */
function stagedImageError(state: NodeState, { os, members }: Plan): CommandAnswer | null {
  if (os === null || os.isBack || os.state === 'aborted') return null

  const stagedMembers = members.filter(
    ({ id }) => !os.moved.includes(id) && reportedStatusOf(state, id)?.os?.staged === os.number,
  )
  if (stagedMembers.length === 0) return null

  return refusedAnswer(
    `cannot raise the format level: a new OS image waits to be booted on ${formatNames(stagedMembers)}`,
    'let that rollout finish, or end it with `muster rollout abort --os`',
    true,
  )
}

const formatNames = (members: readonly Member[]): string => joinNames(members.map(({ name }) => name).sort())

/** The author of the leader's own raise in the history. */
export const AUTOMATIC_RAISE_AUTHOR = 'muster'

/**
 * Whether the level may have been raised above what the image before the latest OS upgrade supports. Only an operator's
 * raise after the start of that upgrade can do that, because the leader's own raise checks the fallback slots.
 */
function mayOutgrowPreviousImage({ raisedFrom, history }: Plan): boolean {
  if (raisedFrom === undefined) return false

  const latest = history.findLast(({ cause }) => cause === 'raised' || cause === 'upgrade-begun')
  return latest === undefined || (latest.cause === 'raised' && latest.by?.who !== AUTOMATIC_RAISE_AUTHOR)
}

/** Rejects an OS rollback to an image whose muster release may be too old to read its state or to talk to its peers. */
export function olderSlotsError(state: NodeState, plan: Plan): CommandAnswer | null {
  const { os, members } = plan
  if (os === null) return null

  const neededLevel = members.length > 1 ? Math.max(levelOf(plan), BASE_FORMAT_LEVEL) : levelOf(plan)
  const refusesUnknown = mayOutgrowPreviousImage(plan)

  const olderMembers = members.filter(({ id }) => {
    const slots = reportedStatusOf(state, id)?.os
    if (slots === undefined) return refusesUnknown && os.moved.includes(id)
    if (slots === null || !isImageOf(os.target, slots.digest)) return false

    // A machine reports the first level for an image whose release it does not know.
    const fallbackLevel = slots.levels?.fallback ?? FIRST_LEVEL
    return fallbackLevel === FIRST_LEVEL ? refusesUnknown : fallbackLevel < neededLevel
  })
  if (olderMembers.length === 0) return null

  return refusedAnswer(
    `cannot roll back: the previous image of ${formatNames(olderMembers)} is not known to support format level ${neededLevel}, which a machine needs to stay in the cluster`,
    'rebuild the previous image with the current muster release, and install it with `muster upgrade`; if one of these machines is unreachable, bring it back first',
  )
}
