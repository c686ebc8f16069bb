/** Lists the plan fields that each cause changes. All other fields must stay the same (rule 3). */
import type { Plan } from '../../src/core/plan/plan.ts'
import { hexOf, contentOf as saidBy } from '../engine/content-hash.ts'

type Field = keyof Plan

interface Effect {
  /** All of these fields must change. */
  readonly must?: readonly Field[]
  /** At least one of these must change. */
  readonly some?: readonly Field[]
  readonly may?: readonly Field[]
}

const LOCK: readonly Field[] = ['acts', 'act']
const ROLLOUT: Effect = { must: ['rollout'] }
const SERVES: Effect = { must: ['members', 'voters', 'secrets'] }
const LETS_IN: Effect = { may: ['members', 'nextAddress'] }

const EFFECTS: Readonly<Record<string, Effect>> = {
  lead: {},
  admitted: { must: ['members', 'nextAddress'] },
  readmitted: { must: ['members', 'departed'] },
  initialise: { must: [...LOCK, 'datastore'] },
  join: { must: LOCK },
  initialised: { must: ['act', 'datastore'], may: ['rollout'] },
  reset: { must: [...LOCK, 'datastore'] },
  restore: { must: [...LOCK, 'datastore', 'os'] },
  restored: { must: ['act', 'datastore'], may: ['rollout'] },
  joined: { must: ['act', 'datastore'], may: ['rollout'] },
  /** An abort moves the lock holder to the end of the datastore's join queue, unless it is already last. */
  abort: { must: ['act'], may: ['datastore'] },
  upgrade: { must: LOCK },
  /** An agent's rollout step is stored in the rollout, not in the disruption lock. */
  declined: { some: ['act', 'os'] },
  upgraded: { must: ['act', 'rollout'] },
  turn: ROLLOUT,
  turned: ROLLOUT,
  halt: ROLLOUT,
  rolled: ROLLOUT,
  'turn-postponed': ROLLOUT,
  defer: { some: ['rollout', 'errand'] },
  promote: SERVES,
  promoted: SERVES,
  'replace-dead': { must: LOCK },
  'datastore-left': { must: ['datastore'] },
  left: { must: ['act', 'voters'], may: ['secrets', 'members', 'departed', 'rollout', 'os', 'errand'] },
  stay: { must: ['act'] },
  rename: { must: ['members', 'departed'] },
  approved: LETS_IN,
  'approved-server': LETS_IN,
  revoked: {
    must: ['departed'],
    may: ['members', 'secrets', 'rollout', 'os', 'errand', 'settings', ...LOCK],
  },
  /** A replacement may be admitted in the same change. */
  remove: { must: LOCK, may: ['members', 'nextAddress'] },
  removed: { must: ['members', 'departed'], may: ['secrets', 'rollout', 'os', 'errand', 'act'] },
  replaced: {
    must: ['members', 'departed'],
    may: ['secrets', 'rollout', 'os', 'errand', 'nextAddress', 'act'],
  },
  raised: { must: ['level', 'raisedFrom'], may: ['labels'] },
  'bucket-set': { may: ['secrets'] },
  'bucket-removed': { may: ['secrets'] },
  'webhook-set': { may: ['secrets'] },
  'webhook-removed': { may: ['secrets'] },
  'heartbeat-set': { may: ['secrets'] },
  'heartbeat-removed': { may: ['secrets'] },
  demote: { must: LOCK },
  'act-broken': { may: ['act', 'rollout', 'os', 'errand', 'datastore'] },
  configured: { may: ['settings', 'labels', 'revokedKeys', 'rollout', ...LOCK] },
  manifest: { may: ['settings'] },
  rotated: { must: ['agentGeneration'], may: ['secrets', 'rollout', 'missedRotations'] },
  /** This changes whichever rollout is under way. */
  paused: { may: ['rollout', 'os', 'errand'] },
  resumed: { may: ['rollout', 'os', 'errand'] },
  'upgrade-begun': { must: ['os'] },
  /** Aborting the rollout also abandons an unfinished snapshot restore. */
  aborted: { some: ['os', 'errand'], may: ['act', 'datastore'] },
  limited: { may: ['os', 'rollout', 'errand'] },
  'rollback-begun': { must: ['os'] },
  /** In a command rollout, the plan also records which machines have run the command. */
  run: { must: LOCK, may: ['errand'] },
  ran: { must: ['act'], may: ['errand'] },
  returned: { must: ['act'], may: ['errand'] },
  'run-all': { must: ['errand'] },
  'run-failed': { must: ['act'], may: ['errand'] },
  'errand-halt': { must: ['errand'] },
  'errand-done': { must: ['errand'] },
  'errand-switch': { must: ['errand'] },
  'errand-caught-up': { must: ['errand'] },
  unguarded: {},
  reboot: { must: LOCK },
  rebooted: { must: ['act', 'os'] },
  'fell-back': { must: ['act', 'os'] },
  'os-turn': { must: ['acts', 'os'] },
  'os-moved': { must: ['os'] },
  'os-failed': { must: ['os'] },
  'os-halt': { must: ['os'] },
}

/** Settings that never change once there is a cluster. */
const FIXED = ['vpnMode', 'vpnCidr', 'distribution'] as const

/** Describes a change that no cause explains, or a required change that is missing. Returns null if there is none. */
export function unexplained(before: Plan, after: Plan): string | null {
  const last = before.history.at(-1)
  const known = last === undefined ? -1 : after.history.findLastIndex((line) => isSame(line, last))
  // The check is impossible if there were more changes than the history holds.
  if (last !== undefined && known < 0) return null
  const lines = after.history.slice(known + 1)
  const effects = lines.map(({ cause }) => EFFECTS[cause])
  const what = lines.map(({ cause }) => cause).join(', ')
  const fixed = FIXED.find((key) => before.settings[key] !== after.settings[key])
  if (fixed !== undefined) return `'${what}' changes the setting '${fixed}'`
  const fields = Object.keys({ ...before, ...after }) as Field[]
  const changed = fields.filter((field) => !isSame(before[field] ?? null, after[field] ?? null))
  const [effect] = effects
  const isMissing = (field: Field): boolean => !changed.includes(field)
  const { must = [], some = [] } = (effects.length === 1 ? effect : undefined) ?? {}
  const missing = must.find(isMissing) ?? (some.every(isMissing) ? some[0] : undefined)
  if (missing !== undefined) return `'${what}' leaves '${missing}' as it was`
  if (effects.includes(undefined)) return null
  const may = new Set<Field>([
    'history',
    ...effects.flatMap((one) => [...(one?.must ?? []), ...(one?.some ?? []), ...(one?.may ?? [])]),
  ])
  if (lines.some(({ by }) => by !== null)) may.add('commands')
  // Raising the format level moves settings into their own fields.
  if (before.level !== after.level)
    for (const field of ['level', 'settings', 'rollout'] as const) may.add(field)
  const stray = changed.find((field) => !may.has(field))
  return stray === undefined ? unrotated(before, after, lines) : `'${what}' changes '${stray}'`
}

/** Checks that a rotation advances the agent secret, and replaces the server secret, which former servers know. */
function unrotated(before: Plan, after: Plan, lines: Plan['history']): string | null {
  const rotations = lines.filter(({ cause }) => cause === 'rotated').length
  const { agentGeneration } = after
  if (agentGeneration !== before.agentGeneration + rotations)
    return `${rotations} rotations bring the agents' secret from ${before.agentGeneration} to ${agentGeneration}`
  // Plain etcd keeps the server secret, because its CA is derived from it.
  if (rotations === 0 || after.settings.distribution === 'etcd') return null
  const kept = after.secrets.find(({ sealed }) => before.secrets.some((one) => isSame(one.sealed, sealed)))
  return kept === undefined ? null : `'rotated' leaves ${kept.node} the previous server secret`
}

const isSame = (a: unknown, b: unknown): boolean => a === b || hexOf(saidBy(a)) === hexOf(saidBy(b))
