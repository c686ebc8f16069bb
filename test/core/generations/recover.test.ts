import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { GENERATIONS_MAX } from '../../../src/core/generations/generation.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import { type Actor, patchPlan, planIn, sent, type TestWorld } from '../harness.ts'
import {
  answerTo,
  confirmedBy,
  generationRoot,
  lostQuorum,
  proposed,
  recover,
  replyTo,
  startOf,
  survey,
} from './lost-quorum.ts'

const OTHER_ID = digest('e'.repeat(64))

/** Returns an etcd cluster whose plan records a complete datastore. Only the first server survives. */
async function etcdWithoutQuorum() {
  const fixture = await lostQuorum({ cluster: { distribution: 'etcd' } })
  const { world, left } = fixture
  const everyone = world.actors.map(({ id }) => id)
  const datastore = (changes: Partial<Plan['datastore']> = {}): void => {
    const before = planIn(left).plan.datastore
    const formed = { epoch: 1, made: 1, clusterId: 'd1', members: everyone, remains: null }
    patchPlan(left, { act: null, datastore: { ...before, ...formed, ...changes } })
  }
  const settings = (changes: Partial<ClusterSettings>): void =>
    patchPlan(left, { settings: { ...planIn(left).plan.settings, ...changes } })
  datastore()
  return { ...fixture, datastore, settings }
}

const EXTERNAL = { distribution: 'k3s', k3s: { ...defaultKubernetesSettings(), external: true } } as const

/** Reports datastore data on this server's disk. The datastore is healthy by default. */
function reportDatastore(
  world: TestWorld,
  actor: Actor,
  changes: Partial<ObservedDistributionState> = {},
): void {
  const data = { dataPresent: true, dataBegun: true, dataEpoch: 1, dataGenesis: actor.state.genesisId }
  const members = [{ name: 'host-0', voter: true, healthy: true }]
  const works = { running: true, healthy: true, members, logIndex: 5 }
  world.dispatch(actor, {
    kind: 'distribution',
    observed: { ...NO_DATASTORE, ...data, ...works, ...changes },
  })
}

describe('`muster recover`', () => {
  test('is offered if a majority of the servers answers, but a signed change of the voters has lost its quorum', async () => {
    const { world, left, gone } = await lostQuorum()
    const replies = [[gone[0], {}]] as const
    expect(survey(world, left, null, replies).refused?.message).toContain('a majority of the servers answers')
    const { durable } = left.state
    const { term, index, plan } = planIn(left)
    const withNewVoter = { ...plan, voters: [...plan.voters, nodeId('lost')] }
    const accepted = { term, index: index + 1, base: OTHER_ID, plan: withNewVoter, causes: [] }
    left.state.durable = { ...durable, voting: { ...durable.voting, accepted } }
    expect(proposed(survey(world, left, null, replies)).survivors).toHaveLength(2)
  })

  test('gets replies only from members of the same cluster generation', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    for (const era of [OTHER_ID, planIn(left).plan.era])
      world.receive(left, other.id, { kind: 'survey', era })
    expect(sent(left, 'survey.word').map(({ era }) => era)).toEqual([planIn(left).plan.era])
  })

  test('refuses recovery if a connected member has a newer plan that cannot be fetched', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const { term, index } = planIn(left)
    const newer = replyTo(left, { plan: { term, index: index + 3 } })
    const pullCount = (): number => sent(left, 'plan.pull').length
    const answers = () =>
      left.effects.flatMap((effect) => (effect.kind === 'surveyed' ? [effect.survey] : []))
    world.dispatch(left, { kind: 'connected', peer: other.id })
    // No survey has started yet.
    world.receive(left, other.id, newer)
    expect(pullCount()).toBe(0)
    world.dispatch(left, { kind: 'survey', request: 'first', from: null, who: 'ann', why: null })
    expect(answers()).toEqual([])
    world.receive(left, other.id, replyTo(left))
    expect(answers()).toHaveLength(1)
    expect(pullCount()).toBe(0)
    world.dispatch(left, { kind: 'survey', request: 'second', from: null, who: 'ann', why: null })
    world.receive(left, other.id, newer)
    expect(pullCount()).toBe(1)
    expect(answers()).toHaveLength(1)
    world.pass(4_000)
    expect(answers()[1]?.refused?.message).toMatch(
      new RegExp(`^host-1 has a newer .*revision ${index + 3}\\b.*revision ${index}\\b`),
    )
  })

  test('refuses recovery while a connected server does not reply, unless that server is being removed', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const found = () => survey(world, left, null, [[other, { era: OTHER_ID }]])
    expect(found().refused?.message).toMatch(/did not report.*: host-1$/)
    patchPlan(left, { act: { kind: 'remove', node: other.id, attempt: 1, why: 'demoted', successor: null } })
    expect(proposed(found()).dropped).toEqual(['host-1', 'host-2'])
  })

  test('refuses recovery if a majority of the servers responds, even if one of them is still starting up', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const found = (peerReply: NonNullable<Parameters<typeof replyTo>[1]>) =>
      survey(world, left, null, [[other, peerReply]])
    for (const blocked of [null, 'recalling'])
      expect(found({ blocked }).refused?.message).toContain('a majority of the servers answers')
    expect(found({ leader: other.id }).refused?.message).toContain('host-1 is the leader')
    const old = proposed(found({ blocked: 'state.restored', leader: other.id }))
    expect([...old.survivors].sort()).toEqual(['host-0', 'host-1'])
    expect(proposed(found({ blocked: 'node.cloned' })).survivors).toEqual(['host-0'])
  })

  test('ignores a non-member’s claim about which mesh addresses are already allocated', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const { nextAddress } = planIn(left).plan
    const nextAfter = (...replies: NonNullable<Parameters<typeof survey>[3]>): number | undefined => {
      const { id } = proposed(survey(world, left, null, replies))
      return left.state.recover.drafts.get(id)?.generation.start.nextAddress
    }
    const server = [other, { blocked: 'state.restored', nextAddress: nextAddress + 9 }] as const
    expect(nextAfter(server)).toBe(nextAddress + 9)
    expect(nextAfter([{ id: nodeId('stranger') }, { nextAddress: 60_000 }], server)).toBe(nextAddress + 9)
  })

  test('ignores an agent’s or non-member’s unproven claim to have a newer plan', async () => {
    const { world, left, gone } = await lostQuorum()
    const [agent] = gone
    const { term, index, plan } = planIn(left)
    const newer = {
      blocked: 'state.restored',
      plan: { term, index: index + 3 },
      signed: { term, index: index + 3 },
    }
    const stranger = { id: nodeId('stranger') }
    const untouched = proposed(survey(world, left))
    for (const claim of [newer, { leader: agent.id }]) {
      const found = proposed(survey(world, left, null, [[stranger, claim]]))
      expect(found.consequences).toEqual(untouched.consequences)
    }
    patchPlan(left, {
      voters: plan.voters.filter((id) => id !== agent.id),
      members: plan.members.map((member) => (member.id === agent.id ? { ...member, role: 'agent' } : member)),
    })
    expect(proposed(survey(world, left, null, [[agent, newer]])).plan.index).toBe(index)
    const led = survey(world, left, null, [[agent, { leader: gone[1].id }]])
    expect(led.refused?.message).toMatch(/nothing to recover.* host-2 is the leader, says host-1$/)
  })

  test('refuses recovery and says why if no server has datastore data, the maximum number of recoveries is reached, or the local node has a clone', async () => {
    const { world, left, datastore, settings } = await etcdWithoutQuorum()
    const why = (): string | undefined => survey(world, left).refused?.message
    expect(why()).toMatch(/^no server .* datastore data/)
    reportDatastore(world, left)
    settings({ distribution: 'k0s', k3s: defaultKubernetesSettings() })
    expect(why()).toBeUndefined()
    settings({ distribution: 'none' })
    datastore({ clusterId: null, members: [] })
    const start = startOf(left)
    const { durable } = left.state
    left.state.durable = {
      ...durable,
      eras: Array.from({ length: GENERATIONS_MAX }, () =>
        confirmedBy(generationRoot(left, start).id, start, left),
      ),
    }
    expect(why()).toContain(`recovered ${GENERATIONS_MAX} times`)
    world.dispatch(left, { kind: 'clone', address: '192.168.0.9' })
    expect(why()).toContain('runs with this node’s identity')
  })
})

describe('in a quorum recovery, the datastore', () => {
  test('is rebuilt unless it is healthy and all its members are surviving servers', async () => {
    const { world, left, datastore } = await etcdWithoutQuorum()
    const alone = { members: [left.id] }
    const source = (facts: Partial<ObservedDistributionState>, changes: Partial<Plan['datastore']>) => {
      datastore(changes)
      reportDatastore(world, left, facts)
      return proposed(survey(world, left)).source
    }
    expect(source({}, alone)).toBeNull()
    expect(source({ healthy: false }, alone)).toBe('host-0')
    expect(source({}, { ...alone, epoch: 2 })).toBe('host-0')
    const members = world.actors.map(({ claim }) => ({ name: claim.name, voter: true, healthy: true }))
    expect(source({ members }, alone)).toBe('host-0')
    expect(source({}, {})).toBe('host-0')
  })

  test('can be rebuilt despite a working muster leader if etcd is unhealthy, but not if the datastore is external', async () => {
    const { world, left, gone, settings } = await etcdWithoutQuorum()
    const [other] = gone
    const found = () => survey(world, left, null, [[other, { leader: other.id }]])
    reportDatastore(world, left, { healthy: false })
    expect(proposed(found())).toMatchObject({ kind: 'new', source: 'host-0' })
    settings(EXTERNAL)
    expect(found().refused?.message).toContain('host-1 is the leader')
  })

  test('is rebuilt from the server with the newest data, unless the operator names another server with --from', async () => {
    const { world, left, gone, datastore } = await etcdWithoutQuorum()
    const [other] = gone
    reportDatastore(world, left, { healthy: false })
    const data = { epoch: 1, healthy: false, voters: [], logIndex: 9 }
    const found = (from: string | null) =>
      survey(world, left, from, [[other, { blocked: 'state.restored', datastore: data }]])
    const best = proposed(found(null))
    expect(best.source).toBe('host-1')
    expect(best.consequences.join()).toContain('data on host-0 is moved aside')
    expect(proposed(found('host-0')).source).toBe('host-0')
    expect(found('host-2').refused).toMatchObject({
      hint: expect.stringMatching(/--from .*: host-1, host-0$/),
    })
    const alone = proposed(survey(world, left))
    expect(alone.consequences.join()).not.toContain('moved aside')
    datastore({ members: [left.id] })
    reportDatastore(world, left)
    expect(survey(world, left, 'host-0').refused?.message).toMatch(/^--from .* the datastore works/)
  })

  test('can be rebuilt from any surviving server, and the recovery proposal ranks the servers from newest to oldest data', async () => {
    const { world, left, gone } = await etcdWithoutQuorum()
    const [second, third] = gone
    reportDatastore(world, left, { healthy: false, logIndex: 9 })
    const peerReply = (logIndex: number) => ({
      blocked: 'state.restored',
      datastore: { epoch: 1, healthy: false, voters: [], logIndex },
    })
    const { id } = proposed(
      survey(world, left, null, [
        [second, peerReply(7)],
        [third, peerReply(8)],
      ]),
    )
    const { sources } = left.state.recover.drafts.get(id)?.generation.start ?? {}
    expect(sources).toEqual([left.id, third.id, second.id])
  })

  test('is shown as unknown by `muster recover` if the plan has no record of its initialisation', async () => {
    const { world, left, datastore, settings } = await etcdWithoutQuorum()
    const unknown = 'no datastore is known'
    datastore({ clusterId: null, made: 0, members: [], initialiser: left.id })
    expect(proposed(survey(world, left)).consequences.join()).toContain(unknown)
    reportDatastore(world, left)
    expect(proposed(survey(world, left)).source).toBe('host-0')
    for (const other of [EXTERNAL, { distribution: 'none', k3s: null } as const]) {
      settings(other)
      expect(proposed(survey(world, left)).source).toBeNull()
    }
    settings(EXTERNAL)
    // If the plan records an external datastore, the recovery needs no data from any server.
    datastore()
    reportDatastore(world, left, NO_DATASTORE)
    const known = proposed(survey(world, left))
    expect(known.source).toBeNull()
    expect(known.consequences.join()).not.toContain(unknown)
    const none = await lostQuorum()
    expect(proposed(survey(none.world, none.left)).consequences.join()).not.toContain(unknown)
  })
})

describe('the preview of a quorum recovery', () => {
  test('lists all responding members even if a second preview is requested concurrently', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other, third] = gone
    for (const { id } of gone) world.dispatch(left, { kind: 'connected', peer: id })
    const ask = (request: string): void =>
      world.dispatch(left, { kind: 'survey', request, from: null, who: 'ann', why: null })
    ask('first')
    world.receive(left, other.id, replyTo(left))
    ask('second')
    world.receive(left, third.id, replyTo(left))
    const answers = left.effects.flatMap((effect) => (effect.kind === 'surveyed' ? [effect.survey] : []))
    expect(answers.map(({ nodes }) => nodes.map(({ answers: isThere }) => isThere))).toEqual([
      [true, true, true],
      [true, true, true],
    ])
  })

  test('says that the volumes of the dropped servers stay behind, if the cluster runs Kubernetes', async () => {
    const { world, left, settings } = await etcdWithoutQuorum()
    reportDatastore(world, left, { healthy: false })
    expect(proposed(survey(world, left)).consequences.join()).not.toContain('volume')

    settings(EXTERNAL)
    const { consequences, dropped } = proposed(survey(world, left))
    expect(consequences.join()).toContain(`local volumes on ${dropped.join(', ')} lose the writes`)
  })

  test('lists unreachable servers, but not unreachable agents, as machines that will be removed', async () => {
    const { world, left, gone } = await lostQuorum()
    const [agent, lost] = gone
    const { term, index, plan } = planIn(left)
    const old = gone.map((actor) => [actor, { blocked: 'state.restored' }] as const)
    expect(proposed(survey(world, left, null, old)).consequences.join()).not.toContain('leave the cluster')
    patchPlan(left, {
      voters: plan.voters.filter((id) => id !== agent.id),
      members: plan.members.map((member) => (member.id === agent.id ? { ...member, role: 'agent' } : member)),
    })
    const peerReply = { blocked: 'state.restored', signed: { term, index } }
    expect(proposed(survey(world, left)).dropped).toEqual([lost.claim.name])
    const { consequences } = proposed(survey(world, left, null, [[lost, peerReply]]))
    expect(consequences.join()).not.toContain('signed a change')
  })
})

describe('confirming a quorum recovery', () => {
  test('fails if eight newer recovery proposals have displaced the one being confirmed', async () => {
    const { world, left } = await lostQuorum()
    const ids = Array.from({ length: 9 }, () => proposed(survey(world, left)).id)
    const [first = OTHER_ID, second = OTHER_ID] = ids
    expect(recover(world, left, first)).toBe(false)
    expect(recover(world, left, second)).toBe(true)
  })

  test('fails if a leader was elected or the plan changed after the recovery was proposed', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const { id } = proposed(survey(world, left))
    const reply = (): string => answerTo(world, left, id).message
    Object.assign(left.state.replication, { leader: other.id })
    left.state.replication.leaderLastSeenAt = world.now
    expect(reply()).toMatch(/elected a leader.* nothing to recover/)
    Object.assign(left.state.replication, { leader: null })
    const { durable, root } = left.state
    const certified = planIn(left)
    left.state.durable = { ...durable, certified: { ...certified, index: certified.index + 1 } }
    expect(reply()).toMatch(new RegExp(`outdated.* revision ${certified.index + 1}\\b`))
    left.state.durable = durable
    left.state.root = root && { ...root, id: OTHER_ID }
    expect(reply()).toContain('not know the recovery proposal')
    left.state.root = root
    world.dispatch(left, { kind: 'clone', address: '192.168.0.9' })
    expect(reply()).toContain('runs with this node’s identity')
    expect(left.state.durable.eras).toEqual([])
  })
})
