import { expect, test } from 'vitest'
import type { Command } from '../../../src/core/plan/commands.ts'
import { memberOf, nameOf } from '../../../src/core/plan/plan.ts'
import { followersOf, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf, running, work, workUntil } from '../k3s-harness.ts'

/** Three servers, one of them dead, and a powered-off machine with the dead server's host name. */
async function withDeadServer(count = 4) {
  const stage = await running({ count, expect: 3, off: (index) => index >= 3 })
  const [leader, replacement] = [leaderOf(stage), stage.actor(3)]
  const [dead] = followersOf(stage)
  if (dead === undefined) throw new Error('no follower')
  const { name } = dead.claim
  Object.assign(replacement.claim, { name })
  stage.switchOff(dead)
  stage.pass(15_000)
  work(stage)
  stage.pass(1_000)
  const send = (command: Command) => {
    stage.tell(leader, {
      kind: 'command',
      command,
      request: `${stage.now}`,
      who: 'root',
      why: null,
      operator: null,
    })
    stage.pass(1_000)
    return leader.effects.findLast(({ kind }) => kind === 'answer')
  }
  const members = leader.state.distribution.members.filter((member) => member.name !== name)
  /** Finishes the removal, except that Kubernetes still lists the old Node. */
  const leaveDatastore = (): void => {
    const facts = { members, nodes: [{ name, ready: false, version: null }] }
    workUntil(
      stage,
      () => planIn(leader).plan.act === null,
      () => facts,
    )
    stage.pass(5_000)
  }
  return { stage, leader, replacement, name, send, leaveDatastore }
}

test('a replacement starts Kubernetes only under its final name, and is promoted after that', async () => {
  const { stage, leader, replacement, name, send, leaveDatastore } = await withDeadServer()
  const promote = () => send({ verb: 'promote', node: name })
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  stage.switchOn(replacement)
  stage.until(() => replacement.state.durable.agentSecret !== null)
  expect(planIn(leader).plan.act?.kind).toBe('remove')
  expect(orderOf(replacement).action).toBe('stop')
  expect(promote()).toMatchObject({ ok: false, later: true })

  leaveDatastore()
  expect(orderOf(replacement).action).toBe('stop')
  expect(JSON.stringify(statusIn(stage, replacement).waitingFor)).toContain(`the old Node ${name}`)
  expect(promote()).toMatchObject({ ok: false, later: true })

  work(stage)
  stage.until(() => orderOf(replacement).action === 'run')
  expect(orderOf(replacement).self.name).toBe(name)
  expect(promote()).toMatchObject({ later: true, message: expect.stringContaining('is not ready') })

  work(stage)
  stage.pass(15_000)
  expect(promote()).toMatchObject({ ok: true })
  expect(memberOf(planIn(leader).plan, replacement.id)).toMatchObject({ name, role: 'server' })
})

test('a replacement that joined before the removal keeps running, but is not promoted before its rename', async () => {
  const { stage, leader, replacement, name, send, leaveDatastore } = await withDeadServer()
  stage.switchOn(replacement)
  workUntil(stage, () => replacement.state.distribution.ready)
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  leaveDatastore()
  expect(orderOf(replacement).action).toBe('run')
  const temporary = nameOf(planIn(leader).plan, replacement.id)
  expect(send({ verb: 'promote', node: temporary })).toMatchObject({ later: true, message: expect.stringMatching(`^${temporary} .* renamed to ${name},`) })
})

test('machines that share the removed machine’s host name keep their names, and can be promoted', async () => {
  const { stage, leader, replacement, name, send, leaveDatastore } = await withDeadServer(5)
  const agents = [replacement, stage.actor(4)]
  for (const agent of agents) {
    Object.assign(agent.claim, { name })
    stage.switchOn(agent)
  }
  workUntil(stage, () => agents.every(({ state }) => state.distribution.ready))
  const names = () => agents.map(({ id }) => nameOf(planIn(leader).plan, id))
  const before = names()
  expect(send({ verb: 'remove', node: name })).toMatchObject({ ok: true })
  leaveDatastore()
  work(stage)
  stage.pass(15_000)
  expect(names()).toEqual(before)
  expect(send({ verb: 'promote', node: replacement.id })).toMatchObject({ ok: true })
})
