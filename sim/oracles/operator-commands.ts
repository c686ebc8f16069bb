/** Records operators' commands for rules 6, 9, 10 and 27. The cluster may carry out only these commands. */

import type { NodeId } from '../../src/core/base/ids.ts'
import { SELF_RESTART_REQUEST } from '../../src/core/guarded-commands/phase.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import type { SealedChange } from '../../src/core/plan/sealed-settings.ts'
import type { World } from '../engine/world.ts'
import type { Machine } from '../machine/machine.ts'
import type { CommandLog, RemovalLock } from './types.ts'
import type { Violate } from './watch.ts'

/** Commands under any other name come from the attacker. */
export const OPERATOR = 'operator'
/** The maximum age of the leader's view, given failure detection delays and slow disks. */
const VIEW_AGE_MS = 15_000
/** The maximum time from the leader's decision until the entry is on its disk, if the disk is slow. */
const SLOW_WRITE_MS = 4_000
/** How long the arrival times of messages are kept. It exceeds every simulated grace period for a dead server. */
const REMEMBERED_MS = 40_000

/** The commands that can cause each kind of history entry. */
const COMMANDS: Readonly<Record<string, readonly Command['verb'][]>> = {
  approved: ['approve'],
  'approved-server': ['approve'],
  revoked: ['revoke'],
  remove: ['remove', 'replace'],
  removed: ['remove'],
  replaced: ['replace'],
  promoted: ['promote'],
  demote: ['demote'],
  'act-broken': ['act-break'],
  run: ['act-run'],
  'run-all': ['run-all'],
  configured: ['config'],
  manifest: ['manifest'],
  paused: ['rollout'],
  resumed: ['rollout'],
}

export function createCommandLog(violate: Violate, world: () => World): CommandLog {
  const wasRecentlyUp = (machine: Machine): boolean => {
    const { now } = world()
    return (machine.state !== null && !machine.paused) || now - machine.leftAt < VIEW_AGE_MS
  }
  const given = new Map<string, number>()
  const lines = new Map<string, Set<string>>()
  const attempts: CommandLog['attempts'] = []
  const sealedChanges: SealedChange[] = []
  const deletedNodes = new Set<NodeId>()
  let isSnapshotWanted = false
  const heard = new Map<number, Map<NodeId, number[]>>()

  /** The removal in each node's newest plan, as `TARGET LOCK`. An overwritten entry's lock number can be used again. */
  const signedRemovals = new Map<NodeId, { readonly key: string; readonly at: number }>()

  /**
   * Whether the leader heard from the target within the grace period before it proposed the removal. Later messages do
   * not count, because a leader cannot withdraw an entry, however long the commit takes.
   */
  const isHeard = (leader: Machine, { node, attempt }: RemovalLock, graceMs: number): boolean => {
    const signed = signedRemovals.get(leader.keys.id)
    const proposedAt = signed?.key === `${node} ${attempt}` ? signed.at : world().now
    const times = heard.get(leader.index)?.get(node) ?? []
    return times.some((at) => at > proposedAt - graceMs && at < proposedAt - SLOW_WRITE_MS)
  }

  return {
    persisted: (id, { voting, certified }) => {
      const lock = (voting.accepted ?? certified)?.plan.act
      const key = lock?.kind === 'remove' ? `${lock.node} ${lock.attempt}` : ''
      if (signedRemovals.get(id)?.key !== key) signedRemovals.set(id, { key, at: world().now })
    },
    recordCommand: (command, how) => {
      const key = `${how} ${command.verb}`
      given.set(key, (given.get(key) ?? 0) + 1)
      if (command.verb === 'rollout' && command.restoreSnapshot) isSnapshotWanted = true
      if (command.verb === 'sealed-setting') sealedChanges.push(command)
    },
    get isSnapshotWanted() {
      return isSnapshotWanted
    },
    checkHistory: (history, planBefore) => {
      for (const line of history) {
        const verbs = COMMANDS[line.cause]
        if (line.by === null) continue
        const { who, where } = line.by
        if (who === SELF_RESTART_REQUEST.who && line.cause === 'run' && deletedNodes.has(where)) continue
        // The oracle of rule 16 checks the leader's own raise of the format level.
        if (who === 'muster' && line.cause === 'raised') continue
        const how = who === OPERATOR ? 'unsigned' : who.startsWith('operator …') ? 'signed' : 'attacker'
        const key = `${how} ${line.cause}`
        const known = lines.get(key) ?? new Set()
        const size = known.size
        lines.set(key, known.add(JSON.stringify(line)))
        if (known.size === size) continue
        if (how === 'attacker') {
          const role = planBefore(line.index)?.members.find(({ id }) => id === where)?.role
          const sent = attempts.filter(({ from, verb }) => from === where && verbs?.includes(verb))
          if (role === 'server' && sent.length > 0) for (const attempt of sent) attempt.allow()
          else violate(9, `${who} commanded '${line.cause}' in plan ${line.index}`)
          continue
        }
        if (verbs === undefined) continue
        const asked = verbs.reduce((sum, verb) => sum + (given.get(`${how} ${verb}`) ?? 0), 0)
        if (known.size > asked)
          violate(
            9,
            `'${line.cause}' was commanded ${asked} times (${how}), and carried out ${known.size} times`,
          )
      }
    },
    received: ({ index, disk }, from) => {
      // These times are needed only if dead servers are replaced automatically.
      if (disk.durable?.certified?.plan.settings.replaceAfterMs === 0) return
      const { now } = world()
      const of = heard.get(index) ?? new Map<NodeId, number[]>()
      heard.set(index, of)
      const times = of.get(from) ?? []
      of.set(from, times)
      times.push(now)
      while (now - (times[0] ?? now) >= REMEMBERED_MS) times.shift()
    },
    approved: new Set(),
    approvedAsServers: new Set(),
    deletedNodes,
    attempts,
    sealedChanges,
    counts: (name) => world().counters.add(name),
    removalBegan: (before, lock, by) => {
      const target = lock.node
      const leader = world().machines.find(({ keys }) => keys.id === by)
      const { replaceAfterMs } = before.settings
      if (lock.why === 'dead' && leader !== undefined && isHeard(leader, lock, replaceAfterMs))
        violate(6, `${target} is replaced as dead, although ${by} keeps receiving its messages`)
      world().counters.add('removals begun')
      const recentlyUp = new Set(
        world()
          .machines.filter(wasRecentlyUp)
          .flatMap(({ keys, formerIds, leftAt }) => [
            keys.id,
            ...(world().now - leftAt < VIEW_AGE_MS ? formerIds.slice(-1) : []),
          ]),
      )
      for (const [what, ids] of [
        ['voters', before.voters],
        ['members of the datastore', before.datastore.members],
      ] as const) {
        const rest = ids.filter((id) => id !== target)
        const left = rest.filter((id) => recentlyUp.has(id))
        if (ids.includes(target) && rest.length > 0 && left.length * 2 <= rest.length)
          violate(
            6,
            `${target} is removed while only ${left.length} of the other ${rest.length} ${what} are up`,
          )
      }
    },
  }
}
