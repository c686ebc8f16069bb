/** Determines which datastore members are responsive, and whether they have a quorum. */

import type { World } from '../engine/world.ts'
import type { Datastore, Machine, Member } from './machine.ts'

/** etcd changes its membership only if all voters have been connected for this long. */
const STEADY_MS = 5_000

export interface DatastoreQuorums {
  answers(member: Member): boolean
  hasQuorum(store: Datastore, seenFrom: Machine): boolean
  /** Whether the member has a leader, even if it cannot reach a quorum itself. */
  hasLeader(store: Datastore | null, member: Member): boolean
  isSteady(store: Datastore): boolean
}

export function quorumsOf(world: World): DatastoreQuorums {
  const votersOf = ({ members }: Datastore): Member[] => members.filter(({ voter }) => voter)
  const reaches = (a: Machine, b: Machine): boolean => world.network.canExchangePackets(a.index, b.index)

  const answers = (member: Member): boolean =>
    member.running && world.now >= member.startedAt && member.machine.state !== null && !member.machine.paused

  const hasQuorum = (store: Datastore, seenFrom: Machine): boolean => {
    const voters = votersOf(store)
    const up = voters.filter((member) => answers(member) && reaches(seenFrom, member.machine))
    return up.length * 2 > voters.length
  }

  return {
    answers,
    hasQuorum,
    hasLeader: (store, { machine }) =>
      store !== null &&
      votersOf(store).some(
        (other) => answers(other) && reaches(machine, other.machine) && hasQuorum(store, other.machine),
      ),
    isSteady: (store) => {
      const voters = votersOf(store)
      return voters.every(
        (member) =>
          answers(member) &&
          world.now - member.startedAt >= STEADY_MS &&
          voters.every((other) => reaches(member.machine, other.machine)),
      )
    },
  }
}
