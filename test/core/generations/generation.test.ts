import { describe, expect, test } from 'vitest'
import { digest, type NodeId } from '../../../src/core/base/ids.ts'
import {
  addressGap,
  buildGenerationProof,
  buildGenerationRoot,
  type ClusterGeneration,
  type GenerationStart,
  generationStatement,
  keepsDatastore,
  verifyNextGeneration,
  withConfirmations,
} from '../../../src/core/generations/generation.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { beginOsRollout } from '../../../src/core/plan/changes/os.ts'
import { DEFAULT_ROLLOUT_POLICY, type OsRollout } from '../../../src/core/plan/os.ts'
import type { CommittedPlan, Plan } from '../../../src/core/plan/plan.ts'
import { decodeMessage, encodeMessage } from '../../../src/core/protocol.ts'
import { atLeast } from '../../defined.ts'
import { formed, leaderOf, planIn, sendCommand, sent, statusIn } from '../harness.ts'
import { target } from '../os-harness.ts'
import {
  confirmedBy,
  generationIn,
  generationRoot,
  lostQuorum,
  proposed,
  recover,
  settled,
  startOf,
  survey,
} from './lost-quorum.ts'

describe('the first plan after a quorum recovery', () => {
  test('keeps the surviving servers and their secrets, and removes the lost servers', async () => {
    const { left, gone } = await lostQuorum()
    const { id, first } = generationRoot(left, startOf(left))
    const before = planIn(left)
    expect(first).toMatchObject({ index: before.index + 1, term: before.term, signatures: [], chain: [] })
    expect(first.plan).toMatchObject({
      era: id,
      voters: [left.id],
      act: null,
      settings: before.plan.settings,
    })
    expect(first.plan.members.map((member) => member.id)).toEqual([left.id])
    expect(first.plan.departed.map((one) => [one.id, one.why, one.server]).sort()).toEqual(
      gone.map((actor) => [actor.id, 'dead', true]).sort(),
    )
    expect(first.plan.secrets.map(({ node }) => node)).toEqual([left.id])
    expect(first.plan.history.at(-1)).toMatchObject({ cause: 'recovered', by: { who: 'ann' } })
  })

  test('aborts an OS rollback whose datastore restore has not started yet', async () => {
    const { left } = await lostQuorum()
    const base = planIn(left)
    const os: OsRollout = {
      ...beginOsRollout(base.plan, { target: target('good-1'), policy: DEFAULT_ROLLOUT_POLICY }, null),
      isBack: true,
      restore: { name: 'before', node: left.id, isBegun: false },
    }
    const { first } = generationRoot(left, startOf(left, { base: { ...base, plan: { ...base.plan, os } } }))
    expect(first.plan.os).toMatchObject({ state: 'aborted', restore: null })
  })

  test('skips a range of mesh addresses, because the lost servers may have assigned them', async () => {
    const { left } = await lostQuorum()
    const { plan } = planIn(left)
    const seen = plan.nextAddress + 7
    expect(generationRoot(left, startOf(left, { nextAddress: seen })).first.plan.nextAddress).toBe(seen + 64)
    const small: Plan = { ...plan, settings: { ...plan.settings, vpnCidr: '10.86.0.0/24' } }
    expect(addressGap(small, 200)).toBe(27)
    // Without a mesh, the counter is not an address and cannot run out.
    expect(addressGap({ ...small, settings: { ...small.settings, vpnMode: 'none' } }, 200)).toBe(64)
    expect(
      buildGenerationRoot(left.keys.crypto, startOf(left, { nextAddress: plan.nextAddress - 1 })),
    ).toBeNull()
  })

  test('gets a different cluster generation ID if the surviving servers or the time of the recovery differ', async () => {
    const { left, gone } = await lostQuorum()
    const [other] = gone
    const ids = [
      generationRoot(left, startOf(left)).id,
      generationRoot(left, startOf(left, { survivors: [other.id] })).id,
      generationRoot(left, startOf(left, { at: 2 })).id,
    ]
    expect(new Set([...ids, planIn(left).plan.era]).size).toBe(4)
  })

  test('cannot be created if the list of surviving servers is unsorted, has duplicates or names an unknown machine', async () => {
    const { world, left } = await lostQuorum()
    const all = world.actors.map(({ id }) => id).sort()
    const isValid = (survivors: NodeId[]): boolean =>
      buildGenerationRoot(left.keys.crypto, startOf(left, { survivors })) !== null
    expect(isValid(all)).toBe(true)
    expect(isValid([...all].reverse())).toBe(false)
    expect(isValid([left.id, left.id])).toBe(false)
    expect(isValid(['stranger' as NodeId])).toBe(false)
  })

  test('cannot be created if a server listed as surviving was revoked or is being removed', async () => {
    const { left, gone } = await lostQuorum()
    const [{ id: other }] = gone
    const base = planIn(left)
    const isValidWith = (changes: Partial<Plan>): boolean => {
      const changed = { ...base, plan: { ...base.plan, ...changes } }
      const start = startOf(left, { survivors: [left.id, other].sort(), base: changed })
      return buildGenerationRoot(left.keys.crypto, start) !== null
    }
    expect(isValidWith({})).toBe(true)
    // A revoked server loses its membership immediately, but stays a voter until it is removed from the datastore.
    expect(isValidWith({ members: base.plan.members.filter(({ id }) => id !== other) })).toBe(false)
    const act = { kind: 'remove', node: other, attempt: 1, why: 'demoted', successor: null } as const
    expect(isValidWith({ act })).toBe(false)
  })

  test('continues an unfinished datastore initialisation only if the initialising server survived', async () => {
    const { left, gone } = await lostQuorum()
    const [agent, lost] = gone
    const base = planIn(left)
    const members = base.plan.members.map((member) =>
      member.id === agent.id ? { ...member, role: 'agent' as const } : member,
    )
    const planAfter = (node: NodeId): Plan => {
      const act = { kind: 'initialise', node, attempt: 1 } as const
      const plan = { ...base.plan, members, voters: [left.id, lost.id].sort(), act }
      return generationRoot(left, startOf(left, { base: { ...base, plan } })).first.plan
    }
    expect(planAfter(left.id).members.map(({ id }) => id)).toEqual([left.id, agent.id].sort())
    expect(planAfter(left.id).act).toEqual({ kind: 'initialise', node: left.id, attempt: 1 })
    expect(planAfter(lost.id).act).toBeNull()
  })

  test('keeps the datastore if the datastore still has a quorum, and otherwise orders a rebuild from a surviving server’s data', async () => {
    const { world, left, gone } = await lostQuorum({ cluster: { distribution: 'etcd' } })
    const [b] = gone
    const base = planIn(left)
    const formedPlan = (members: NodeId[]): CommittedPlan => ({
      ...base,
      plan: {
        ...base.plan,
        datastore: { ...base.plan.datastore, epoch: 1, made: 1, clusterId: 'd1', members, remains: null },
      },
    })
    const everyone = world.actors.map(({ id }) => id)
    const lost = startOf(left, { base: formedPlan(everyone), sources: [left.id] })
    expect(generationRoot(left, lost).first.plan).toMatchObject({
      act: { kind: 'reset', node: left.id },
      datastore: {
        epoch: 2,
        made: 1,
        clusterId: null,
        members: [],
        remains: { clusterId: 'd1', nodes: [left.id] },
      },
    })
    expect(buildGenerationRoot(left.keys.crypto, { ...lost, sources: [] })).toBeNull()
    expect(buildGenerationRoot(left.keys.crypto, { ...lost, sources: [b.id] })).toBeNull()
    const kept = startOf(left, { base: formedPlan([left.id]) })
    expect(keepsDatastore(kept.base.plan, [left.id])).toBe(true)
    expect(generationRoot(left, kept).first.plan).toMatchObject({
      act: null,
      datastore: { epoch: 1, clusterId: 'd1', members: [left.id], remains: null },
    })
    // Without a distribution, there is no datastore to rebuild.
    const bare = { ...base.plan.settings, distribution: 'none' as const }
    const datastore = { ...base.plan.datastore, clusterId: null, initialiser: left.id }
    const begin = { ...base, plan: { ...base.plan, settings: bare, datastore } }
    expect(
      buildGenerationRoot(left.keys.crypto, startOf(left, { base: begin, sources: [left.id] })),
    ).toBeNull()
    // An external datastore does not depend on any server.
    const settings = { ...base.plan.settings, k3s: { ...defaultKubernetesSettings(), external: true } }
    expect(keepsDatastore({ ...kept.base.plan, settings }, [])).toBe(true)
  })
})

describe('validation of a new cluster generation', () => {
  test('treats the quorum recovery as confirmed only once all surviving servers have signed', async () => {
    const { world, left, gone } = await lostQuorum()
    const { crypto } = left.keys
    const survivors = world.actors.map(({ id }) => id).sort()
    const start = startOf(left, { survivors })
    const { id } = generationRoot(left, start)
    expect(buildGenerationProof(crypto, id, confirmedBy(id, start, left, ...gone))).toBe('confirmed')
    expect(buildGenerationProof(crypto, id, confirmedBy(id, start, left))).toBe('proposed')
    expect(buildGenerationProof(crypto, id, confirmedBy(id, start, left, left, left))).toBe('proposed')
    expect(buildGenerationProof(crypto, id, confirmedBy(id, start))).toBeNull()
    const alone = startOf(left)
    const aloneId = generationRoot(left, alone).id
    expect(buildGenerationProof(crypto, aloneId, confirmedBy(aloneId, alone, ...gone))).toBeNull()
    expect(
      buildGenerationProof(crypto, id, confirmedBy(digest('0'.repeat(64)), start, left, ...gone)),
    ).toBeNull()
  })

  test('discards a server’s confirmation that carries another server’s signature', async () => {
    const { left, gone } = await lostQuorum()
    const [other] = gone
    const start = startOf(left, { survivors: [left.id, other.id].sort() })
    const { id } = generationRoot(left, start)
    const own = confirmedBy(id, start, left)
    const [mine, theirs] = atLeast(2, confirmedBy(id, start, left, other).confirmations)
    const swapped = [
      { node: left.id, signature: theirs.signature },
      { node: other.id, signature: mine.signature },
    ]
    const { crypto } = left.keys
    const combined = (confirmations: ClusterGeneration['confirmations']): ClusterGeneration =>
      withConfirmations(crypto, id, own, { ...own, confirmations })
    expect(combined(swapped).confirmations).toEqual([mine])
    expect(combined([...swapped, theirs]).confirmations).toEqual([mine, theirs])
  })

  test('accepts an operator’s signature only if the previous plan lists the operator’s key', async () => {
    const { world, left, gone } = await lostQuorum()
    const [person] = gone
    const base = planIn(left)
    const withOperator = {
      ...base,
      plan: { ...base.plan, settings: { ...base.plan.settings, operators: [person.id] } },
    }
    const start = startOf(left, { base: withOperator })
    const { id } = generationRoot(left, start)
    const signature = person.keys.crypto.sign(generationStatement(id))
    const era = (operator: NodeId): ClusterGeneration => ({
      start,
      operator: { operator, signature },
      confirmations: [],
    })
    expect(buildGenerationProof(left.keys.crypto, id, era(person.id))).toBe('operator')
    expect(buildGenerationProof(left.keys.crypto, id, era(left.id))).toBeNull()
    expect(buildGenerationProof(left.keys.crypto, id, { ...era(person.id), start: startOf(left) })).toBeNull()
    expect(world.actors).toHaveLength(3)
  })

  test('fails if the generation builds on a plan that was altered after the servers signed it', async () => {
    const { left } = await lostQuorum()
    const { crypto } = left.keys
    const { root } = left.state
    if (root === null) throw new Error('no generation')
    const era = (start: GenerationStart): ClusterGeneration => ({ start, operator: null, confirmations: [] })
    expect(verifyNextGeneration(crypto, root, era(startOf(left)))?.id).toBe(
      generationRoot(left, startOf(left)).id,
    )
    const base = planIn(left)
    const forged = { ...base, plan: { ...base.plan, nextAddress: 99 } }
    expect(
      verifyNextGeneration(crypto, root, era(startOf(left, { base: forged, nextAddress: 99 }))),
    ).toBeNull()
  })
})

describe('a proposal to recover from the loss of quorum', () => {
  test('is refused on servers while the cluster has a leader, and on agents because they are not servers', async () => {
    const world = await settled({ count: 4 })
    const voters = planIn(world.actor(0)).plan.voters
    for (const actor of world.actors) {
      const { proposal, refused, nodes } = survey(world, actor)
      expect(proposal).toBeNull()
      expect(refused?.message).toMatch(voters.includes(actor.id) ? /is the leader/ : /not a server/)
      expect(nodes.filter(({ answers }) => answers)).toHaveLength(4)
    }
  })

  test('lists which servers would stay and which would be removed, and changes nothing on disk', async () => {
    const { world, left } = await lostQuorum()
    const before = left.disk
    const found = proposed(survey(world, left))
    expect(found).toMatchObject({ kind: 'new', survivors: ['host-0'], dropped: ['host-1', 'host-2'] })
    expect(found.waitsFor).toEqual(['host-0'])
    expect(left.disk).toEqual(before)
    expect(recover(world, left, digest('0'.repeat(64)))).toBe(false)
  })

  test('warns about a pending plan change that the lost servers may already have committed', async () => {
    const world = await settled({ count: 3 })
    const left = leaderOf(world)
    // The followers crash before they can sign.
    world.drop = (from) => from === left
    sendCommand(world, left, { verb: 'config', settings: { admission: 'approve' }, acceptDowntime: false })
    for (const actor of world.actors) if (actor !== left) world.switchOff(actor)
    world.pass(20_000)
    const { consequences } = proposed(survey(world, left))
    expect(consequences.join()).toContain(
      `${left.claim.name} signed a change that may already have been committed`,
    )
    const quiet = await lostQuorum()
    expect(proposed(survey(quiet.world, quiet.left)).consequences.join()).not.toContain('signed a change')
  })

  test('can no longer be confirmed once the cluster has a leader again', async () => {
    const { world, left, gone } = await lostQuorum()
    const { id } = proposed(survey(world, left))
    for (const actor of gone) world.switchOn(actor)
    world.until(() => left.state.replication.leader !== null)
    expect(recover(world, left, id)).toBe(false)
    expect(left.state.durable.eras).toEqual([])
  })
})

describe('in a quorum recovery,', () => {
  test('the only surviving server becomes leader of the new cluster generation, and is re-elected after a reboot', async () => {
    const { world, left } = await lostQuorum()
    const old = generationIn(left)
    expect(recover(world, left, proposed(survey(world, left)).id)).toBe(true)
    world.until(() => left.state.replication.leadership !== null)
    world.pass(2_000)
    expect(generationIn(left)).not.toBe(old)
    expect(planIn(left).index).toBeGreaterThan(1)
    expect(statusIn(world, left).cluster).toMatchObject({ era: generationIn(left), state: 'formed' })
    // The new generation survives a power cut.
    world.switchOff(left)
    world.switchOn(left)
    world.until(() => left.state.replication.leadership !== null)
    expect(left.state.root?.id).toBe(generationIn(left))
  })

  test('the new cluster generation does not start if only one of two surviving servers has confirmed', async () => {
    const world = await settled({ count: 5, cluster: { servers: 5 } })
    const [a, b, ...gone] = atLeast(2, world.actors)
    for (const actor of gone) world.switchOff(actor)
    world.pass(10_000)
    const old = generationIn(a)
    const { id, waitsFor } = proposed(survey(world, a))
    expect(waitsFor).toEqual(['host-0', 'host-1'])
    expect(recover(world, a, id)).toBe(true)
    const waits = statusIn(world, a).problems.find(({ code }) => code === 'era.leaving')
    expect(waits?.message).toMatch(new RegExp(`and waits for ${b.claim.name} to confirm it too$`))
    world.pass(3_000)
    expect(statusIn(world, b).problems.map(({ code }) => code)).toContain('era.proposed')
    // The other servers return too late: a server that has confirmed neither votes nor signs in the old generation.
    const sentBefore = a.outbox.length
    for (const actor of gone) world.switchOn(actor)
    world.pass(20_000)
    for (const { message } of a.outbox) expect(decodeMessage(encodeMessage(message))).toEqual(message)
    const messageKinds = a.outbox.slice(sentBefore).map(({ message }) => message.kind)
    expect(messageKinds).not.toContain('signed')
    expect(messageKinds).not.toContain('poll')
    expect(sent(a, 'poll.answer').filter(({ granted, era }) => granted && era === old).length).toBe(
      a.outbox.slice(0, sentBefore).filter(({ message }) => message.kind === 'poll.answer' && message.granted)
        .length,
    )
    // The other four of five servers have a quorum, and need no recovery.
    expect(b.state.replication.leader).not.toBeNull()
    expect(generationIn(b)).toBe(old)
    expect(recover(world, b, id)).toBe(false)
    expect(a.state.durable.consent).not.toBeNull()
  })

  test('a server that is not listed as a survivor does not automatically adopt the new cluster generation without an operator’s signature', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    world.switchOn(other)
    world.until(() => other.state.replication.leader !== null)
    const start = startOf(left)
    const { id } = generationRoot(left, start)
    world.receive(other, left.id, { kind: 'era.share', era: confirmedBy(id, start, left) })
    expect(other.state.durable.eras).toEqual([])
    expect(statusIn(world, other).problems.map(({ code }) => code)).toContain('era.conflict')
    world.receive(other, left.id, { kind: 'era.share', era: confirmedBy(id, start, other) })
    expect(other.state.durable.eras).toEqual([])
  })

  test('a member that was offline adopts the new cluster generation only after an operator runs `muster recover` on that member', async () => {
    const { world, left, gone } = await lostQuorum()
    const [back] = gone
    const { id } = proposed(survey(world, left))
    expect(recover(world, left, id)).toBe(true)
    world.pass(15_000)
    world.switchOn(back)
    world.pass(5_000)
    expect(back.state.durable.eras).toEqual([])
    // The new generation excludes this server, so the hint skips `muster recover` and suggests a reset directly.
    const conflict = statusIn(world, back).problems.find(({ code }) => code === 'era.conflict')
    expect(conflict?.hint).toContain('`muster reset` here')
    expect(conflict?.hint).not.toContain('muster recover')
    expect(proposed(survey(world, back))).toMatchObject({ kind: 'follow', id })
    expect(recover(world, back, id)).toBe(true)
    world.pass(2_000)
    expect(statusIn(world, back).problems.map(({ code }) => code)).toContain('node.removed')
  })

  test('a member refuses even an operator-signed cluster generation if its own plan is newer than the recovered plan', async () => {
    const key = (await formed({ count: 3 })).actor(2)
    const { world, left, gone } = await lostQuorum({ cluster: { operators: [key.id] } })
    const [ahead, back] = gone
    const { id, plan } = proposed(survey(world, left))
    const signature = back.keys.crypto.sign(generationStatement(id))
    expect(recover(world, left, id, { operator: left.id, signature })).toBe(false)
    expect(recover(world, left, id, { operator: back.id, signature })).toBe(true)
    world.isolate(left)
    for (const actor of gone) world.switchOn(actor)
    world.until(() => planIn(ahead).index > plan.index)
    world.switchOff(back)
    world.pass(10_000)
    world.rejoin(left)
    world.pass(15_000)
    expect(ahead.state.durable.eras).toEqual([])
    for (const actor of [ahead, left]) {
      expect(statusIn(world, actor).problems.map(({ code }) => code)).toContain('era.conflict')
    }
  })
})
