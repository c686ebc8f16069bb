/**
 * Chooses the data format level of a new cluster: the highest that all initial members support (rule 16). A cluster
 * always forms at the lowest level, and its first log entry sets the chosen level. Only an operator can raise it later.
 */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { FIRST_LEVEL, LEVEL, levelNeeded, upToLevel } from '../base/levels.ts'
import { FOUNDERS_MAX, levelSchema, nodeIdSchema } from '../base/record.ts'
import { log, type Step } from '../base/step.ts'
import { recordOf } from '../gossip/gossip.ts'
import { toOldSettings } from '../old-formats/settings.ts'
import { type Plan, settingsOf } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { Leadership } from './roles.ts'

/** How long a new cluster's leader waits to learn which format level each initial member supports. */
const UNKNOWN_FOUNDER_WAIT_MS = 60_000

/** The highest format level that each initial member of the cluster supported during bootstrap. */
export const founderLevelsSchema = z.array(z.tuple([nodeIdSchema, levelSchema])).max(FOUNDERS_MAX)
export type FounderLevels = z.infer<typeof founderLevelsSchema>

const levelOfFounder = (state: NodeState, id: NodeId): number | undefined =>
  recordOf(state, id)?.rules ?? state.founderLevels.get(id)

/**
 * Keeps the format levels of the initial members (founders) on disk, from this machine's first Paxos promise until the
 * first log entry. Gossip records are kept only in memory, so after a power cut the leader would otherwise not know the
 * level of a founder that is still off.
 */
export function storeFounderLevels({ state, effects }: Step): void {
  const { founding, genesis, certified } = state.durable
  if ((certified?.index ?? 0) > 0 || state.blocked !== null) return
  const mayLead = genesis === null ? founding.term > 0 : genesis.genesis.voters.includes(state.id)
  if (!mayLead) return
  // Until the cluster has formed, any known machine may become one of its initial members.
  const founders =
    genesis?.genesis.members.map(({ id }) => id) ??
    [...new Set([...state.founderLevels.keys(), ...state.gossip.records.keys()])].slice(0, FOUNDERS_MAX)
  if (founders.every((id) => levelOfFounder(state, id) === state.founderLevels.get(id))) return
  const levels = founders.flatMap((id): FounderLevels => {
    const level = levelOfFounder(state, id)
    return level === undefined ? [] : [[id, level]]
  })
  state.founderLevels = new Map(levels)
  effects.push({ kind: 'founder-levels', levels })
}

/**
 * Queues the format level for the cluster's first log entry. `leadership.isFirst` stays true while the leader waits to
 * learn an initial member's level.
 */
export function chooseInitialLevel(step: Step, leadership: Leadership, plan: Plan): void {
  const { state, now } = step
  if (!leadership.isFirst) return
  const levels = plan.members.map(({ id }) => levelOfFounder(state, id))
  if (levels.includes(undefined) && !levels.includes(FIRST_LEVEL)) {
    if (now - leadership.since < UNKNOWN_FOUNDER_WAIT_MS) return
    const unknown = plan.members.filter((_, i) => levels[i] === undefined).map(({ name }) => name)
    log(step, 'warn', 'level.founders-unknown', { founders: unknown.join(), formatLevel: FIRST_LEVEL })
  }
  leadership.isFirst = false
  const level = Math.min(LEVEL, ...levels.map((known) => known ?? FIRST_LEVEL))
  if (level <= FIRST_LEVEL) return
  // Collect the configured settings that the cluster's initial state could not store, because it uses the oldest
  // format.
  const later = Object.entries(upToLevel(level, 'settings', toOldSettings(state.settings.cluster))).filter(
    ([name, value]) => name !== 'k3s' && levelNeeded('settings', { [name]: value }) > FIRST_LEVEL,
  )
  // Set the format level before admitting any node, because a new node's release may be too old for that level.
  leadership.queue.unshift({
    kind: 'level',
    level,
    settings: { ...settingsOf(plan), ...Object.fromEntries(later) },
  })
}
