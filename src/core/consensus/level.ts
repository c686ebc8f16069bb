/**
 * Chooses the data format level of a new cluster: the highest that all initial members support (rule 16 of
 * docs/protocol.md). A cluster always forms at the lowest level, and its first log entry sets the chosen level. Only an
 * operator can raise it later.
 */
import type { NodeId } from '../base/ids.ts'
import { FIRST_LEVEL, MAX_FORMAT_LEVEL, requiredFormatLevel, stripFieldsAboveLevel } from '../base/levels.ts'
import { BOOTSTRAP_MEMBERS_MAX } from '../base/record.ts'
import { log, type Step } from '../base/step.ts'
import { recordOf } from '../gossip/gossip.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { toOldSettings } from '../old-formats/settings.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { BootstrapLevels, Leadership } from './state.ts'

/** How long a new cluster's leader waits to learn which format level each initial member supports. */
const UNKNOWN_LEVEL_TIMEOUT_MS = 60_000

const supportedLevelOf = (state: NodeState, id: NodeId): number | undefined =>
  recordOf(state, id)?.rules ?? state.bootstrapLevels.get(id)

/**
 * Saves the highest format level that each initial member supports to disk while the cluster is forming. The first
 * leader needs these levels to choose the cluster's level. They are learned by gossip, so after a power cut the level
 * of a member that is still powered off would otherwise be unknown.
 */
export function storeBootstrapLevels({ state, effects }: Step): void {
  const { founding: bootstrap, genesis, certified: committed } = state.durable
  if ((committed?.index ?? 0) > 0 || state.blocked !== null) return
  const mayLead = genesis === null ? bootstrap.term > 0 : genesis.genesis.voters.includes(state.id)
  if (!mayLead) return

  // Save the format level that each initial member supports. Until the members are chosen, include every known node.
  const initialMembers =
    genesis?.genesis.members.map(({ id }) => id) ??
    [...new Set([...state.bootstrapLevels.keys(), ...state.gossip.records.keys()])].slice(
      0,
      BOOTSTRAP_MEMBERS_MAX,
    )
  if (initialMembers.every((id) => supportedLevelOf(state, id) === state.bootstrapLevels.get(id))) return

  const levels = initialMembers.flatMap((id): BootstrapLevels => {
    const level = supportedLevelOf(state, id)
    return level === undefined ? [] : [[id, level]]
  })
  state.bootstrapLevels = new Map(levels)
  effects.push({ kind: 'bootstrap-levels', levels })
}

/**
 * Proposes a new cluster's format level: the highest that all initial members support. If a member's level is unknown,
 * waits for up to UNKNOWN_LEVEL_TIMEOUT_MS and then keeps the lowest level.
 */
export function chooseInitialLevel(step: Step, leadership: Leadership, plan: Plan): void {
  const { state, now } = step
  if (!leadership.mustChooseLevel) return

  const levels = plan.members.map(({ id }) => supportedLevelOf(state, id))
  // There is no need to wait if a member is already known to support only the lowest level.
  if (levels.includes(undefined) && !levels.includes(FIRST_LEVEL)) {
    if (now - leadership.since < UNKNOWN_LEVEL_TIMEOUT_MS) return
    const unknownNames = plan.members.filter((_, i) => levels[i] === undefined).map(({ name }) => name)
    log(step, 'warn', 'level.founders-unknown', { founders: unknownNames.join(), formatLevel: FIRST_LEVEL })
  }

  leadership.mustChooseLevel = false
  const level = Math.min(MAX_FORMAT_LEVEL, ...levels.map((memberLevel) => memberLevel ?? FIRST_LEVEL))
  if (level <= FIRST_LEVEL) return

  // The genesis is always written at the oldest format level, which lacks the newer settings. Take those settings from
  // this node's configuration, to add them to the plan together with the new level.
  const newerSettings = Object.entries(
    stripFieldsAboveLevel(level, 'settings', toOldSettings(state.settings.cluster)),
  ).filter(
    ([name, value]) => name !== 'k3s' && requiredFormatLevel('settings', { [name]: value }) > FIRST_LEVEL,
  )

  // Put the format level change ahead of any queued join requests. Otherwise a node could be admitted whose muster
  // release is too old for that level.
  leadership.queue.unshift({
    kind: 'level',
    level,
    settings: { ...settingsOf(plan), ...Object.fromEntries(newerSettings) },
  })
}
