import { expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { HOLDER_UNREACHABLE_MS } from '../../../src/core/base/timing.ts'
import {
  lockLine,
  membershipProblems,
  rolloutStepAgeMs,
} from '../../../src/core/membership/membership-problems.ts'
import { beginOs } from '../../../src/core/plan/changes/os.ts'
import { DEFAULT_POLICY } from '../../../src/core/plan/os.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import { type Actor, type Cast, formed, leaderOf, planIn } from '../harness.ts'
import { target } from '../os-harness.ts'

const told = (stage: Cast, actor: Actor, changes: Partial<Plan>): string[] =>
  membershipProblems(actor.state, { ...planIn(actor).plan, ...changes }, stage.now).map(({ code }) => code)

test('a machine waits for approval here only where it shows this cluster', async () => {
  const cluster = { admission: 'approve' } as const
  const stage = await formed({ count: 4, expect: 3, off: (index) => index === 3, cluster })
  const [server, newcomer] = [leaderOf(stage), stage.actor(3)]
  stage.switchOn(newcomer)
  stage.pass(5_000)
  expect(told(stage, server, {})).toEqual(['node.pending'])
  const record = server.state.gossip.records.get(newcomer.id)?.signed.record
  if (record === undefined) throw new Error('no record')
  record.genesis = digest('e'.repeat(64))
  expect(told(stage, server, {})).toEqual([])
})

/** One of three went off a moment ago; two agents may take its place. */
async function lostServer() {
  const stage = await formed({ count: 5, cluster: { servers: 3, promote: 'any' } })
  stage.pass(3_000)
  const leader = leaderOf(stage)
  const { voters } = planIn(leader).plan
  const lost = stage.actors.find((actor) => actor !== leader && voters.includes(actor.id))
  if (lost === undefined) throw new Error('no server')
  stage.switchOff(lost)
  stage.pass(5_000)
  return { stage, leader, lost }
}

test('a lost server that a person wants to replace is told of, though spares are there', async () => {
  const { stage, leader } = await lostServer()
  const { settings } = planIn(leader).plan
  expect(told(stage, leader, {})).toEqual([])
  const never = { ...settings, replaceAfterMs: 0 }
  expect(told(stage, leader, { settings: never })).toEqual(['server.not-replaced'])
})

test('a lost server that is waited for longer than `replace_after` is told of', async () => {
  const { stage, leader, lost } = await lostServer()
  const { history } = planIn(leader).plan
  const line = { index: 1, term: 1, node: lost.id, at: 0, by: null }
  const morning = [
    { ...line, cause: 'left' },
    { ...line, cause: 'readmitted' },
    { ...line, cause: 'readmitted' },
  ]
  const messageAfter = (mornings: number): string | undefined => {
    const changes = { history: [...history, ...Array.from({ length: mornings }, () => morning).flat()] }
    const { plan } = planIn(leader)
    return membershipProblems(leader.state, { ...plan, ...changes }, stage.now)[0]?.message
  }
  expect(messageAfter(0)).toBeUndefined()
  expect(messageAfter(1)).toContain('replaced after 60 minutes of downtime at the earliest')
  expect(messageAfter(2)).toContain('4 hours')
  expect(messageAfter(9)).toContain('72 hours')
})

test('two servers are told of where no third comes by itself', async () => {
  const stage = await formed({ count: 4, cluster: { servers: 3 } })
  stage.pass(3_000)
  const leader = leaderOf(stage)
  const { members } = planIn(leader).plan
  const removed = members.find(({ id, role }) => role === 'server' && id !== leader.id)
  const left = members.filter((member) => member !== removed)
  const without = (mayServe: boolean) => left.map((member) => ({ ...member, mayServe }))
  expect(told(stage, leader, { members: without(false) })).toEqual(['servers.two'])
  expect(told(stage, leader, { members: without(true) })).toEqual([])
})

test('a server that is alone is told of until two others can become servers', async () => {
  const stage = await formed({ count: 4, cluster: { servers: 3 } })
  stage.pass(3_000)
  const leader = leaderOf(stage)
  const { members } = planIn(leader).plan
  const withSpares = (spares: number) => {
    const others = members.filter(({ id }) => id !== leader.id)
    return members.map((member) =>
      member.id === leader.id
        ? member
        : { ...member, role: 'agent' as const, mayServe: others.indexOf(member) < spares },
    )
  }
  expect(told(stage, leader, { members: withSpares(0) })).toEqual(['servers.one'])
  expect(told(stage, leader, { members: withSpares(1) })).toEqual(['servers.one'])
  expect(told(stage, leader, { members: withSpares(2) })).toEqual([])
})

test('an agent that was told to reboot is missed by its own turn, and only while it is silent', async () => {
  const stage = await formed({ count: 5, cluster: { servers: 3 } })
  stage.pass(3_000)
  const leader = leaderOf(stage)
  const { plan } = planIn(leader)
  const [agent, other] = stage.actors.filter(({ id }) => !plan.voters.includes(id))
  if (agent === undefined || other === undefined) throw new Error('no agents')
  const line = { index: 5, term: 1, cause: 'os-turn', by: null }
  const { wallOffsetMs } = leader.state
  const history = [
    { ...line, node: agent.id, at: stage.now + wallOffsetMs - HOLDER_UNREACHABLE_MS },
    { ...line, node: other.id, at: stage.now + wallOffsetMs },
  ]
  expect(rolloutStepAgeMs(leader.state, { ...plan, history }, agent.id, stage.now)).toBe(
    HOLDER_UNREACHABLE_MS,
  )
  const os = {
    ...beginOs(plan, { target: target('good-1'), policy: DEFAULT_POLICY }, null),
    under: [{ node: agent.id, attempt: 1 }],
  }
  expect(told(stage, leader, { history, os })).toEqual([])
  leader.state.heard.delete(agent.id)
  expect(told(stage, leader, { history, os })).toEqual(['act.ghost'])
})

test('an act began with its own node’s line of the history', async () => {
  const stage = await formed({ count: 3 })
  const { plan } = planIn(stage.actor(0))
  const [node = stage.actor(0).id, other = node] = plan.voters
  const line = { index: 5, term: 1, cause: 'join', at: 1, by: null }
  const history = [
    { ...line, node },
    { ...line, node: other, at: 2 },
  ]
  expect(lockLine({ ...plan, history, act: { kind: 'join', node, attempt: 2 } })?.at).toBe(1)
})
