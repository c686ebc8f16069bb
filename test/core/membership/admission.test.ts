import { describe, expect, test } from 'vitest'
import { signRecord } from '../../../src/core/base/record.ts'
import { CAUSES_MAX } from '../../../src/core/base/timing.ts'
import {
  type Actor,
  amend,
  type Cast,
  followersOf,
  formed,
  leaderOf,
  logged,
  planIn,
  sent,
  statusIn,
} from '../harness.ts'

/** Returns a cluster of three, and extra machines that are still off. */
const dayTwo = (cluster = {}, extra = 1): Promise<Cast> =>
  formed({ count: 3 + extra, expect: 3, off: (i) => i >= 3, cluster })

const memberOf = (of: Actor, actor: Actor) => planIn(of).plan.members.find(({ id }) => id === actor.id)

describe('a node that joins an existing cluster', () => {
  test('becomes an agent, even if it prefers to be a server', async () => {
    const stage = await formed({
      count: 4,
      expect: 3,
      off: (i) => i === 3,
      claim: (i) => (i === 3 ? { serverPreference: 'prefer', cpus: 64, memoryMiB: 1_048_576 } : {}),
    })
    const newcomer = stage.actor(3)
    stage.switchOn(newcomer)
    stage.pass(5_000)
    expect(memberOf(stage.actor(0), newcomer)).toMatchObject({ role: 'agent', address: '10.86.0.4' })
    expect(planIn(newcomer).plan.voters).not.toContain(newcomer.id)
    expect(statusIn(stage, newcomer).self).toMatchObject({ role: 'agent', stage: 'ready' })
  })

  test('is redirected to the leader if it asks a follower', async () => {
    const stage = await dayTwo()
    const newcomer = stage.actor(3)
    const leader = leaderOf(stage)
    // The new node reaches only followers, until one of them names the leader.
    stage.drop = (from, to, message) =>
      (from === leader && to === newcomer && message.kind === 'records') ||
      (message.kind === 'join' && to === leader && sent(newcomer, 'join').length < 2)
    stage.switchOn(newcomer)
    stage.pass(8_000)
    expect(memberOf(leader, newcomer)?.role).toBe('agent')
    const answers = followersOf(stage).flatMap((actor) => sent(actor, 'join.answer'))
    expect(answers.map(({ state, leader: named }) => [state, named])).toContainEqual(['elsewhere', leader.id])
  })

  test('gets a unique address when five nodes join at once', async () => {
    const stage = await dayTwo({}, 5)
    for (const newcomer of stage.actors.slice(3)) stage.switchOn(newcomer)
    stage.pass(8_000)
    const addresses = planIn(stage.actor(0)).plan.members.map(({ address }) => address)
    expect(addresses).toHaveLength(8)
    expect(new Set(addresses).size).toBe(8)
  })

  test('keeps its membership and address after a reboot', async () => {
    const stage = await dayTwo()
    const newcomer = stage.actor(3)
    stage.switchOn(newcomer)
    stage.pass(5_000)
    const before = memberOf(stage.actor(0), newcomer)
    stage.switchOff(newcomer)
    stage.pass(60_000)
    stage.switchOn(newcomer)
    stage.pass(5_000)
    expect(memberOf(stage.actor(0), newcomer)).toEqual(before)
    expect(planIn(stage.actor(0)).plan.members).toHaveLength(4)
  })

  test('waits for approval with `admission: approve`, and shows that in its status', async () => {
    const stage = await dayTwo({ admission: 'approve' })
    const newcomer = stage.actor(3)
    stage.switchOn(newcomer)
    stage.pass(10_000)
    expect(memberOf(stage.actor(0), newcomer)).toBeUndefined()
    expect(statusIn(stage, newcomer).waitingFor[0]).toContain('an operator to approve this node')
  })

  test('is refused once max_nodes is reached', async () => {
    const stage = await dayTwo({ maxNodes: 3 })
    const newcomer = stage.actor(3)
    stage.switchOn(newcomer)
    stage.pass(10_000)
    expect(planIn(stage.actor(0)).plan.members).toHaveLength(3)
    expect(sent(leaderOf(stage), 'join.answer').at(-1)?.state).toBe('full')
  })

  test('is rejected if it presents another node’s record or a forged record', async () => {
    const stage = await dayTwo({}, 2)
    const [newcomer, other] = [stage.actor(3), stage.actor(4)]
    const leader = leaderOf(stage)
    const own = newcomer.state.gossip.records.get(newcomer.id)?.signed
    if (own === undefined) throw new Error('no record')
    const { era } = planIn(leader).plan
    stage.hear(leader, other.id, { kind: 'join', era, record: own })
    // A request for another cluster is rejected too.
    stage.hear(leader, newcomer.id, { kind: 'join', era: planIn(leader).base, record: own })
    const forged = signRecord(other.keys.crypto, own.record)
    stage.hear(leader, newcomer.id, { kind: 'join', era, record: forged })
    stage.pass(2_000)
    expect(planIn(leader).plan.members).toHaveLength(3)
    expect(logged(leader, 'message.refused').map(({ fields }) => fields.what)).toEqual(['join', 'join'])
    stage.hear(leader, newcomer.id, { kind: 'join', era, record: own })
    stage.pass(2_000)
    expect(planIn(leader).plan.members).toHaveLength(4)
  })

  test('dials known addresses and queries the DHT when no server is reachable', async () => {
    const stage = await dayTwo()
    const newcomer = stage.actor(3)
    stage.tell(stage.actor(0), {
      kind: 'addresses',
      addresses: ['/ip4/192.168.0.1/tcp/1'],
      endpoints: [],
      lanAddress: null,
    })
    stage.switchOn(newcomer)
    stage.pass(5_000)
    stage.isolate(newcomer)
    stage.pass(10_000)
    const kinds = newcomer.effects.map(({ kind }) => kind)
    expect(kinds).toContain('dial')
    expect(kinds).toContain('lookup')
  })
})

describe('a join redirect to the leader', () => {
  test('is followed by a waiting node only if it comes from a server of its cluster', async () => {
    const stage = await dayTwo({ admission: 'approve' }, 2)
    const [newcomer, stranger] = [stage.actor(3), stage.actor(4)]
    stage.switchOn(newcomer)
    stage.switchOn(stranger)
    stage.pass(2_000)
    const [{ id: leader }, [server]] = [leaderOf(stage), followersOf(stage)]
    if (server === undefined) throw new Error('nobody follows')
    const { era } = planIn(newcomer).plan
    const answer = { kind: 'join.answer', era, leader, state: 'elsewhere' } as const
    const asked = (from: Actor, changes: object = {}): boolean => {
      const before = sent(newcomer, 'join').length
      stage.hear(newcomer, from.id, { ...answer, ...changes })
      return sent(newcomer, 'join').length > before
    }
    expect(asked(server)).toBe(true)
    expect(asked(stranger)).toBe(false)
    expect(asked(server, { era: planIn(newcomer).base })).toBe(false)
    expect(asked(server, { leader: stranger.id })).toBe(false)
  })

  test('is ignored by a member, and by a revoked server that it names as leader', async () => {
    const stage = await formed({ count: 3 })
    const leader = leaderOf(stage)
    const [server, other] = followersOf(stage)
    if (server === undefined || other === undefined) throw new Error('nobody follows')
    const addresses = ['/ip4/192.168.0.1/tcp/1']
    for (const actor of stage.actors)
      stage.tell(actor, { kind: 'addresses', addresses, endpoints: [], lanAddress: null })
    stage.pass(2_000)
    const turnsTo = (named: Actor): boolean => {
      const { era } = planIn(server).plan
      const [said, done] = [server.said.length, server.effects.length]
      stage.hear(server, other.id, { kind: 'join.answer', era, leader: named.id, state: 'elsewhere' })
      const later = server.said.slice(said)
      const asks = later.some(({ to, message }) => to === named.id && message.kind === 'join')
      const effects = server.effects.slice(done)
      return asks || effects.some((effect) => effect.kind === 'dial' && effect.peer === named.id)
    }
    expect(turnsTo(leader)).toBe(false)
    server.state.links.delete(leader.id)
    expect(turnsTo(leader)).toBe(false)
    amend(server, { members: planIn(server).plan.members.filter(({ id }) => id !== server.id) })
    expect(turnsTo(server)).toBe(false)
  })
})

describe('a leader with a full change queue', () => {
  test('tells joining nodes to retry, without growing the queue', async () => {
    const stage = await dayTwo({}, 2)
    const leader = leaderOf(stage)
    const { leadership } = leader.state.replication
    if (leadership === null) throw new Error('it does not lead')
    // No entry is committed meanwhile.
    stage.drop = () => true
    const join = ({ id, keys, claim }: Actor): void => {
      const own = leader.state.gossip.records.get(leader.id)?.signed.record
      if (own === undefined) throw new Error('no record')
      const record = signRecord(keys.crypto, { ...own, id, claim })
      stage.hear(leader, id, { kind: 'join', era: planIn(leader).plan.era, record })
    }
    join(stage.actor(3))
    expect(leadership.pending).not.toBeNull()
    while (leadership.queue.length < CAUSES_MAX) leadership.queue.push({ kind: 'rename', node: leader.id })
    join(stage.actor(4))
    expect(leadership.queue).toHaveLength(CAUSES_MAX)
    expect(sent(leader, 'join.answer').at(-1)?.state).toBe('queued')
  })
})

describe('a node’s address', () => {
  test('is not reused for a reinstalled machine', async () => {
    const stage = await dayTwo({}, 2)
    stage.switchOn(stage.actor(3))
    stage.pass(5_000)
    stage.switchOff(stage.actor(3))
    stage.switchOn(stage.actor(4))
    stage.pass(5_000)
    expect(memberOf(stage.actor(0), stage.actor(3))?.address).toBe('10.86.0.4')
    expect(memberOf(stage.actor(0), stage.actor(4))?.address).toBe('10.86.0.5')
  })

  test('is its LAN address if the mesh is disabled', async () => {
    const stage = await dayTwo({ vpnMode: 'none' })
    stage.switchOn(stage.actor(3))
    stage.pass(5_000)
    expect(memberOf(stage.actor(0), stage.actor(3))?.address).toBe('192.168.0.4')
  })
})
