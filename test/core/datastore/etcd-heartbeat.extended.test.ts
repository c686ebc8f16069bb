import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import { HEARTBEAT_SLOWER_AFTER_MS } from '../../../src/core/base/timing.ts'
import { heartbeatIn } from '../../../src/core/kubernetes/etcd-heartbeat.ts'
import { kubernetesSettingsSchema, plainKubernetes } from '../../../src/core/kubernetes/settings.ts'
import { type Actor, type Cast, cast, formed, genesisIn, leaderOf, planIn, statusIn } from '../harness.ts'
import { agentsOf, configure, orderOf, running, serversOf, work, workUntil } from '../k3s-harness.ts'

/** Reports this latency between `far` and every other machine. */
function apart(stage: Cast, far: Actor, ms: number | null): void {
  for (const actor of stage.actors) {
    const others = actor === far ? stage.actors.filter((other) => other !== far) : [far]
    const peers = ms === null ? [] : others.map(({ id }) => ({ id, ms }))
    stage.tell(actor, { kind: 'latencies', peers })
  }
}

const heartbeat = (stage: Cast): number | null => heartbeatIn(planIn(leaderOf(stage)).plan.settings)
const K0S = { distribution: 'k0s', k3s: plainKubernetes() } as const

describe('with high latency between servers, the etcd heartbeat interval', () => {
  test('is raised before the datastore is initialised', async () => {
    const stage = await formed({ count: 3, cluster: K0S })
    apart(stage, stage.actor(2), 180)
    workUntil(stage, () => planIn(stage.actor(0)).plan.datastore.members.length === 3)
    expect(heartbeat(stage)).toBe(250)
    expect(stage.actors.map((actor) => orderOf(actor).settings.etcdHeartbeatMs)).toEqual([250, 250, 250])
    expect(planIn(stage.actor(0)).plan.history.filter(({ cause }) => cause === 'upgrade')).toEqual([])
  })

  test('of a running cluster is raised by a rollout, and only if the latency persists', async () => {
    const stage = await running({ count: 3, cluster: K0S }, {})
    const [far = stage.actor(0)] = serversOf(stage)
    const past = (ms: number): void => {
      for (let passed = 0; passed < ms; passed += 60_000) {
        stage.pass(60_000)
        work(stage)
      }
    }
    apart(stage, far, 180)
    past(HEARTBEAT_SLOWER_AFTER_MS / 2)
    apart(stage, far, null)
    past(60_000)
    apart(stage, far, 180)
    past(HEARTBEAT_SLOWER_AFTER_MS / 2)
    expect(heartbeat(stage)).toBe(100)
    past(HEARTBEAT_SLOWER_AFTER_MS / 2)
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
    expect(heartbeat(stage)).toBe(250)
    const { history } = planIn(stage.actor(0)).plan
    expect(history.filter(({ cause }) => cause === 'upgraded')).toHaveLength(3)
    expect(statusIn(stage, stage.actor(0)).problems.map(({ code }) => code)).not.toContain('config.differs')

    // New settings from an operator keep the heartbeat interval.
    configure(stage, { version: null, rules: [], server: plainKubernetes().server, flannel: 'none' })
    expect(heartbeat(stage)).toBe(250)
    workUntil(stage, () => planIn(stage.actor(0)).plan.rollout?.state === 'done')
    // An explicit interval in the settings overrides it.
    const env = { ETCD_HEARTBEAT_INTERVAL: '120' }
    configure(stage, { server: { ...plainKubernetes().server, env } })
    expect(planIn(stage.actor(0)).plan.settings.k3s?.server.env).toEqual(env)
  })

  test('of k3s stays unchanged at 400 ms of latency', async () => {
    const stage = await formed({ count: 3, cluster: { distribution: 'k3s', k3s: plainKubernetes() } })
    apart(stage, stage.actor(2), 400)
    workUntil(stage, () => planIn(stage.actor(0)).plan.datastore.members.length === 3)
    expect(planIn(stage.actor(0)).plan.rollout).toBeNull()
  })
})

test('the automatic etcd heartbeat setting is dropped if the operator’s settings reach the size limit', async () => {
  const stage = await formed({ count: 3, cluster: K0S })
  apart(stage, stage.actor(2), 180)
  workUntil(stage, () => planIn(stage.actor(0)).plan.datastore.members.length === 3)
  const { server, ...others } = plainKubernetes()
  const filled = (count: number) => {
    const env = Object.fromEntries(Array.from({ length: count }, (_, i) => [`V${i}`, 'xxxxx']))
    return { ...others, server: { ...server, env } }
  }
  let most = 1
  while (kubernetesSettingsSchema.safeParse(filled(most + 1)).success) most += 1
  configure(stage, filled(most))
  expect(planIn(stage.actor(0)).plan.settings.k3s?.server.env).toEqual(filled(most).server.env)
})

test('high latency between machines is reported before bootstrap', async () => {
  const stage = await cast({ count: 3, expect: 5, cluster: K0S })
  stage.pass(3_000)
  apart(stage, stage.actor(2), 180)
  const problem = statusIn(stage, stage.actor(0)).problems.find(({ code }) => code === 'founding.far')
  expect(problem?.message).toMatch(/: \S+ \(180 ms\)$/)
  apart(stage, stage.actor(2), null)
  expect(statusIn(stage, stage.actor(0)).problems.map(({ code }) => code)).not.toContain('founding.far')
})

test('a machine delays its bootstrap promise while it measures latency, then asks not to be a server if it is distant', async () => {
  const stage = await cast({ count: 3, expect: 5, cluster: K0S })
  const [far, candidate] = [stage.actor(2), stage.actor(0)]
  const promises = () => {
    stage.hear(far, candidate.id, { kind: 'prepare', term: term(1), expect: 5 })
    return far.said.flatMap(({ message }) => (message.kind === 'promise' ? [message.promise] : []))
  }
  const others = stage.actors.filter((actor) => actor !== far)
  stage.tell(far, { kind: 'latencies', peers: others.map(({ id }) => ({ id, ms: null })) })
  expect(promises()).toEqual([])
  apart(stage, far, 180)
  expect(promises()).toMatchObject([{ claim: { serverPreference: 'avoid' } }])
})

test('a distant machine asks not to be a server even if it has measured the latency to only one peer', async () => {
  const stage = await cast({ count: 4, expect: 8, cluster: { ...K0S, servers: 3 } })
  const [found, far] = [stage.actor(0), stage.actor(3)]
  stage.pass(3_000)
  for (const { id } of [stage.actor(1), stage.actor(2)]) stage.tell(far, { kind: 'disconnected', peer: id })
  stage.tell(far, { kind: 'latencies', peers: [{ id: found.id, ms: 150 }] })
  expect(far.state.claim.serverPreference).toBe('avoid')
  stage.tell(found, { kind: 'latencies', peers: [{ id: far.id, ms: 150 }] })
  expect(found.state.claim.serverPreference).toBe('neutral')
})

test('a machine that measures latency for longer than the bootstrap candidate is still an initial member', async () => {
  const stage = await cast({ count: 4, expect: 4, cluster: K0S })
  const slow = stage.actor(3)
  const others = stage.actors.filter((actor) => actor !== slow)
  stage.tell(slow, { kind: 'latencies', peers: others.map(({ id }) => ({ id, ms: null })) })
  stage.pass(1_500)
  stage.tell(slow, { kind: 'latencies', peers: [] })
  stage.until(() => stage.actors.every(({ state }) => state.genesisId !== null))
  expect(genesisIn(stage.actor(0)).genesis.members).toHaveLength(4)
})

test('a distant agent is reported with its latency, and an operator can still promote it', async () => {
  const stage = await running({ count: 4, cluster: { servers: 3 } })
  const [agent] = agentsOf(stage)
  if (agent === undefined) throw new Error('no agent')
  apart(stage, agent, 180)
  stage.pass(5_000)
  // Every release picks machines with this preference last.
  expect(agent.state.claim.serverPreference).toBe('avoid')
  const name = planIn(agent).plan.members.find(({ id }) => id === agent.id)?.name
  const leader = leaderOf(stage)
  const problem = statusIn(stage, leader).problems.find(({ code }) => code === 'spares.far')
  expect(problem?.message).toContain(`${name} (180 ms from `)

  stage.tell(leader, {
    kind: 'command',
    request: 'promote',
    command: { verb: 'promote', node: agent.id },
    who: 'root',
    why: null,
    operator: null,
  })
  stage.pass(2_000)
  expect(leader.effects).toContainEqual(
    expect.objectContaining({
      kind: 'answer',
      ok: true,
      message: expect.stringContaining('it is 180 ms from '),
    }),
  )
  const codes = statusIn(stage, leader).problems.map(({ code }) => code)
  expect(codes).toContain('servers.far')
  apart(stage, agent, null)
  stage.pass(15_000)
  expect(agent.state.claim.serverPreference).toBe('neutral')
})
