import { describe, expect, test } from 'vitest'
import { DISCOVERY_MS, LEADER_HEARTBEAT_MS, PROBLEMS_MS } from '../../../src/core/base/timing.ts'
import type { Command, CommandAnswer } from '../../../src/core/plan/commands.ts'
import { historyOf } from '../../../src/core/status/report.ts'
import { type Actor, type Cast, formed, leaderOf, planIn, statusIn } from '../harness.ts'

function give(stage: Cast, command: Command): CommandAnswer {
  // Advance time so that each request gets a unique ID.
  stage.pass(1)
  const leader = leaderOf(stage)
  const request = `r${stage.now}`
  stage.tell(leader, { kind: 'command', request, command, who: 'root', why: null, operator: null })
  const find = () => leader.effects.find((effect) => effect.kind === 'answer' && effect.request === request)
  stage.until(() => find() !== undefined)
  return find() as unknown as CommandAnswer
}
const namesIn = (actor: Actor): string[] =>
  planIn(actor)
    .plan.members.map(({ name }) => name)
    .sort()

/** Two machines have the same host name: the second is the first after a reset. */
const rack = (more: { readonly admission?: 'approve' } = {}): Promise<Cast> =>
  formed({
    count: 5,
    expect: 3,
    off: (i) => i > 2,
    cluster: { distribution: 'none', ...more },
    claim: (i) => (i > 2 ? { name: 'rack-4' } : {}),
  })

describe('a machine that was removed and reset', () => {
  test('gets its old name back, and the history distinguishes the two identities', async () => {
    const stage = await rack()
    const [old, again] = [stage.actor(3), stage.actor(4)]
    stage.switchOn(old)
    stage.until(() => namesIn(stage.actor(0)).includes('rack-4'))
    expect(give(stage, { verb: 'remove', node: 'rack-4' }).ok).toBe(true)
    stage.switchOff(old)
    stage.switchOn(again)
    stage.until(() => namesIn(stage.actor(0)).includes('rack-4'))
    expect(namesIn(stage.actor(0))).toEqual(['host-0', 'host-1', 'host-2', 'rack-4'])
    const lines = historyOf(stage.actor(0).state).map(({ text }) => text)
    expect(lines).toContain(`rack-4 (the former, …${old.id.slice(-6)}) was admitted`)
    expect(lines).toContain('rack-4 was admitted')
  })

  test('can be addressed by its host name before it has been renamed', async () => {
    const stage = await rack()
    const [old, again] = [stage.actor(3), stage.actor(4)]
    stage.switchOn(old)
    stage.until(() => namesIn(stage.actor(0)).includes('rack-4'))
    stage.switchOff(old)
    stage.switchOn(again)
    stage.until(() => namesIn(stage.actor(0)).some((name) => name.startsWith('rack-4-')))
    expect(give(stage, { verb: 'remove', node: 'rack-4' }).ok).toBe(true)
    expect(namesIn(stage.actor(0))).not.toContain('rack-4')
    expect(give(stage, { verb: 'revoke', node: 'rack-4' })).toMatchObject({ ok: true })
    expect(planIn(stage.actor(0)).plan.departed.at(-1)?.id).toBe(again.id)
  })

  test('can be revoked by its old name, or by the ID suffix shown in the history', async () => {
    for (const wordOf of [() => 'rack-4', (id: string) => `…${id.slice(-6)}`]) {
      const stage = await rack()
      const old = stage.actor(3)
      stage.switchOn(old)
      stage.until(() => namesIn(stage.actor(0)).includes('rack-4'))
      give(stage, { verb: 'remove', node: 'rack-4' })
      expect(give(stage, { verb: 'demote', node: 'rack-4' }).hint).toContain(`muster node revoke ${old.id}`)
      expect(give(stage, { verb: 'revoke', node: wordOf(old.id) })).toMatchObject({ ok: true })
      expect(planIn(stage.actor(0)).plan.departed).toMatchObject([{ id: old.id, why: 'revoked' }])
    }
  })

  test('is not matched by a mistyped name, which gets suggestions instead', async () => {
    const stage = await rack()
    const answer = give(stage, { verb: 'revoke', node: 'host-9' })
    expect(answer).toMatchObject({ ok: false, message: 'no node is called host-9' })
    expect(answer.hint).toContain('did you mean host-0 or host-1 or host-2?')
  })
})

describe('an agent that is reset', () => {
  test('removes itself from the cluster', async () => {
    const stage = await rack()
    const agent = stage.actor(3)
    stage.switchOn(agent)
    stage.until(() => namesIn(agent).includes('rack-4'))
    stage.pass(DISCOVERY_MS)
    stage.tell(agent, { kind: 'leave' })
    stage.until(() => !namesIn(stage.actor(0)).includes('rack-4'))
    expect(historyOf(stage.actor(0).state).at(-1)?.text).toContain('muster reset on rack-4')
  })

  test('does not remove itself just after starting, because it may be a clone', async () => {
    const stage = await rack()
    const agent = stage.actor(3)
    stage.switchOn(agent)
    stage.until(() => namesIn(agent).includes('rack-4'))
    stage.tell(agent, { kind: 'leave' })
    stage.pass(10_000)
    expect(namesIn(stage.actor(0))).toContain('rack-4')
  })
})

describe('a problem that stops one machine', () => {
  test('appears in every machine’s status until it is resolved', async () => {
    const stage = await rack()
    const [first] = stage.actors
    if (first === undefined) throw new Error('nobody')
    const facts = first.state.distribution
    const problem = {
      code: 'k3s.keeps-failing' as const,
      severity: 'error' as const,
      message: 'k3s cannot start: port 6443 is taken',
      hint: 'free it',
    }
    const told = (): (string | undefined)[] =>
      stage.actors
        .slice(1, 3)
        .map(
          (actor) =>
            statusIn(stage, actor).problems.find(({ code }) => code === 'node.stopped.host-0')?.message,
        )
    stage.tell(first, { kind: 'distribution', facts: { ...facts, problems: [problem] } })
    stage.pass(PROBLEMS_MS + LEADER_HEARTBEAT_MS)
    expect(told()).toEqual(Array(2).fill('host-0 says: k3s cannot start: port 6443 is taken'))
    stage.pass(60_000)
    expect(told()).not.toContain(undefined)
    stage.tell(first, { kind: 'distribution', facts })
    stage.pass(PROBLEMS_MS + LEADER_HEARTBEAT_MS)
    expect(told()).toEqual([undefined, undefined])
  })
})
