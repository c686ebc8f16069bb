import { expect, test } from 'vitest'
import type { Machine } from '../../sim/machine/machine.ts'
import { term } from '../../src/core/base/ids.ts'
import type { HostProblem } from '../../src/core/base/problem.ts'
import type { CommittedPlan } from '../../src/core/plan/plan.ts'
import { type Actor, followersOf, formed, leaderOf } from '../core/harness.ts'
import { clearViolations, diskOf, machineOf, oracles, resetOracles, violations } from './oracle-harness.ts'

/** Forms a cluster under the status oracle. `read` returns the violations in the node's status. */
async function scenario(
  reportedProblems: readonly HostProblem[] = [],
): Promise<{ readonly actor: Actor; readonly read: () => string[] }> {
  const cluster = await formed({ count: 3 })
  resetOracles()
  const leader = leaderOf(cluster).id
  for (const actor of cluster.actors) {
    const durable = diskOf(actor)
    const voted = { ...durable, voting: { ...durable.voting, vote: leader } }
    const before = { ...durable, voting: { ...durable.voting, vote: null } }
    for (const written of [{ ...before, genesis: null, certified: null }, before, voted]) {
      oracles.persisted(actor.id, written)
    }
  }
  const actor = followersOf(cluster)[0] ?? cluster.actor(0)
  const machine = {
    ...machineOf(actor),
    awakeSince: -1,
    datastore: { muted: () => true, reportedProblems: [] },
    mesh: { muted: () => true, reportedProblems },
    clock: () => cluster.now,
  } as unknown as Machine
  const read = (): string[] => {
    clearViolations()
    // The oracle samples the status only occasionally, so call it often enough.
    for (let i = 0; i < 200; i++) oracles.settled(machine)
    return violations.map(({ rule, message }) => `rule ${rule}: ${message}`)
  }
  if (reportedProblems.length === 0) expect(read()).toEqual([])
  return { actor, read }
}

const certifiedOf = (actor: Actor): CommittedPlan => {
  const { certified } = diskOf(actor)
  if (certified === null) throw new Error('no plan')
  return certified
}
const setPlanInMemory = ({ state }: Actor, certified: CommittedPlan): void => {
  state.durable = { ...state.durable, certified }
}

test('the simulator’s check of status output detects a leader that was never elected', async () => {
  const { actor, read } = await scenario()
  Object.assign(actor.state.replication, { leader: actor.id })
  expect(read().join()).toContain('who was never elected in it')
})

test('the simulator reports an error if a machine’s status shows a Raft term that never had a leader', async () => {
  const { actor, read } = await scenario()
  Object.assign(actor.state.replication, { leader: null })
  Object.assign(actor.state.replication, { leaderTerm: term(77) })
  expect(read().join()).toContain('which nobody ever led')
})

test('the simulator reports a violation if a node’s status shows a newer plan than the node has saved to disk', async () => {
  const { actor, read } = await scenario()
  const certified = certifiedOf(actor)
  setPlanInMemory(actor, { ...certified, index: certified.index + 1 })
  expect(read().join()).toContain(`and its disk has ${certified.index}`)
})

test('the simulator’s check of status output detects a node shown with another node’s address', async () => {
  const { actor, read } = await scenario()
  const certified = certifiedOf(actor)
  const [one, two, ...rest] = certified.plan.members
  if (one === undefined || two === undefined) throw new Error('no members')
  const members = [{ ...one, address: two.address }, { ...two, address: one.address }, ...rest]
  setPlanInMemory(actor, { ...certified, plan: { ...certified.plan, members } })
  expect(read().join()).toContain(`rule 5: ${actor.id}'s status gives ${two.address} to ${one.id}`)
})

test('the simulator reports a violation if a machine has the problem mesh.failed but its status does not show the problem', async () => {
  const failed = {
    code: 'mesh.failed',
    severity: 'error',
    message: 'it failed',
    hint: 'fix it',
  } as const
  const { read } = await scenario([failed])
  expect(read().join()).toContain('does not show mesh.failed')
})
