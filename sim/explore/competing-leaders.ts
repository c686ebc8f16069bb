/**
 * Two leaders each start a voter change without hearing from each other. This is the scenario for which Ongaro
 * corrected Raft's single-server changes in 2015.
 *
 * The voters are a, b, c and d. Leader a proposed to add e, and only e received that entry. Now b may become leader and
 * add f, and then a may become leader again. A partition separates a and e from b, c and f, while d reaches both sides.
 * If only the newest entry's voters counted, b would commit f with three of a, b, c, d and f, and a would commit e with
 * three of a to e.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Keys } from '../engine/crypto.ts'
import { bootstrapped, disksAfter, NO_CRASH, upTo } from './initial-states.ts'
import type { Model, ModelBounds } from './model.ts'
import { replicationModel } from './replication.ts'

export function competingLeadersModel(keys: readonly Keys[], bounds: ModelBounds): Model {
  const { bootstrap, disks } = bootstrapped(keys, keys.length, { servers: 3, promote: 'any' })
  const { cluster } = bootstrap
  const beginning = {
    name: 'a plan of four voters, and two leaders that each add one',
    cluster,
    messages: [],
  }
  const modelFrom = (from: typeof disks, voters: number): Model =>
    replicationModel({ ...beginning, bounds: NO_CRASH, disks: from, wanted: upTo(voters) })
  const [first] = disks[0]?.certified?.plan.voters ?? []
  const indexOf = (id: NodeId | undefined): number => keys.findIndex((one) => one.id === id)
  const four = disksAfter(modelFrom(disks, 4), keys, indexOf(first), ['campaigns', 'is asked for a change'])
  const plan = four[0]?.certified?.plan
  const [a, b, c, d] = plan?.voters ?? []
  const [e, f] = plan?.members.filter(({ role }) => role === 'agent').map(({ id }) => id) ?? []
  if (a === undefined || b === undefined || d === undefined || f === undefined)
    throw new Error('there are not four voters and two spares')
  const asked = ['campaigns', 'is asked for a change']
  const offered = disksAfter(modelFrom(four, 5), keys, indexOf(a), asked, indexOf(e))
  const before = Math.max(...offered.map(({ voting }) => voting.term))
  const mayCampaign = (id: NodeId, term: number): boolean => id === a || (id === b && term === before)
  const sides = [
    [a, e, d],
    [b, c, f, d],
  ]
  const model = replicationModel({
    ...beginning,
    bounds,
    disks: offered,
    wanted: (now) => upTo(5)(now).filter((what) => what.kind === 'promote' && what.sealed.node === f),
  })
  return {
    ...model,
    reaches: (from, to) => sides.some((side) => side.includes(from) && side.includes(to)),
    moves: model.moves.map((move) =>
      move.name === 'campaigns'
        ? {
            ...move,
            nextEvent: (state) =>
              mayCampaign(state.id, state.durable.voting.term) ? move.nextEvent(state) : null,
          }
        : move,
    ),
    // This model checks only for conflicting plans, and not which majority signed them.
    checkProof: () => null,
  }
}
