import { describe, expect, test } from 'vitest'
import { CLUSTER, NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import { DISCOVERY_MS, LEADERLESS_MS, UNREACHABLE_AFTER_MS } from '../../../src/core/base/timing.ts'
import {
  type Actor,
  amend,
  type Cast,
  cast,
  followersOf,
  formed,
  leaderOf,
  planIn,
  statusIn,
} from '../harness.ts'

const codes = (stage: Cast, actor: Actor): string[] => statusIn(stage, actor).problems.map(({ code }) => code)
const problem = (stage: Cast, actor: Actor, code: string) => {
  const found = statusIn(stage, actor).problems.find((each) => each.code === code)
  if (found === undefined) throw new Error(`no problem ${code}, but ${codes(stage, actor).join(', ')}`)
  return found
}
const waits = (stage: Cast, actor: Actor): string => statusIn(stage, actor).waitingFor.join('; ')

describe('the status field waitingFor', () => {
  test.each([
    [1, 3, '2 more machines: 1 of 3 are here'],
    [2, 3, '1 more machine: 2 of 3 are here'],
    [3, 5, '2 more machines: 3 of 5 are here'],
    [4, 5, 'late machines: 4 of 5 are here, enough to form a cluster soon'],
  ])('describes the missing machines when %i of %i are present', async (count, expected, text) => {
    const stage = await cast({ count, expect: expected })
    stage.pass(1_500)
    expect(waits(stage, stage.actor(0))).toContain(text)
  })

  test('includes a start time that stays constant', async () => {
    const stage = await cast({ count: 1, expect: 3 })
    stage.pass(2_000)
    const before = waits(stage, stage.actor(0))
    stage.pass(3_600_000)
    expect(before).toMatch(/\(since 2023-11-14T22:13:2[01]/)
    expect(waits(stage, stage.actor(0))).toBe(before)
  })

  test('names the holder of the disruption lock, and is empty once the node is ready', async () => {
    const stage = await formed({ count: 3, cluster: { distribution: 'etcd' } })
    stage.until(() => planIn(stage.actor(0)).plan.act !== null)
    const { plan } = planIn(stage.actor(0))
    const holder = plan.members.find(({ id }) => id === plan.act?.node)
    expect(waits(stage, stage.actor(0))).toContain(`${holder?.name} to initialise the datastore`)
    const quiet = await formed({ count: 3 })
    quiet.pass(5_000)
    expect(statusIn(quiet, quiet.actor(0)).waitingFor).toEqual([])
    expect(statusIn(quiet, quiet.actor(0)).self.stage).toBe('ready')
  })

  test('names the operator if the node is blocked', async () => {
    const stage = await cast({ count: 1, ephemeral: () => 'it is a tmpfs' })
    expect(waits(stage, stage.actor(0))).toContain('an operator (see problems)')
    expect(problem(stage, stage.actor(0), 'state.ephemeral').message).toContain('it is a tmpfs')
  })
})

describe('the problem list in the status', () => {
  test('names an unreachable node until it returns', async () => {
    const stage = await formed({ count: 3 })
    stage.pass(5_000)
    const [unreachable] = followersOf(stage)
    const leader = leaderOf(stage)
    if (unreachable === undefined) throw new Error()
    stage.switchOff(unreachable)
    stage.pass(UNREACHABLE_AFTER_MS + 2_000)
    const name = planIn(leader).plan.members.find(({ id }) => id === unreachable.id)?.name
    expect(problem(stage, leader, `node.silent.${name}`).message).toContain(`${name} (server, 10.86.0.`)
    expect(statusIn(stage, leader).cluster.state).toBe('degraded')
    stage.switchOn(unreachable)
    stage.pass(5_000)
    expect(codes(stage, leader)).toEqual([])
    expect(statusIn(stage, leader).cluster.state).toBe('formed')
  })

  test('names no unreachable nodes immediately after start-up', async () => {
    const stage = await formed({ count: 3 })
    const [restarted] = followersOf(stage)
    if (restarted === undefined) throw new Error()
    for (const actor of stage.actors) stage.switchOff(actor)
    stage.switchOn(restarted)
    expect(codes(stage, restarted).filter((code) => code.startsWith('node.silent'))).toEqual([])
    stage.pass(UNREACHABLE_AFTER_MS)
    expect(codes(stage, restarted)).toContain('leader.none')
  })

  test('reports a missing leader with the required quorum and the unreachable servers', async () => {
    const stage = await formed({ count: 3 })
    stage.pass(5_000)
    const [a, b, c] = stage.actors
    if (a === undefined || b === undefined || c === undefined) throw new Error()
    stage.switchOff(b)
    stage.switchOff(c)
    stage.pass(LEADERLESS_MS + 10_000)
    const { message, hint } = problem(stage, a, 'leader.none')
    expect(message).toMatch(/^no leader: 2 of 3 servers are needed, but host-\d, host-\d are unreachable$/)
    expect(hint).toContain('everything keeps running')
    expect(statusIn(stage, a).cluster.state).toBe('degraded')
  })

  test('does not report a missing leader during a short election', async () => {
    const stage = await formed({ count: 3 })
    stage.pass(5_000)
    const former = leaderOf(stage)
    const seen = new Set<string>()
    stage.switchOff(former)
    for (let i = 0; i < 50; i++) {
      stage.pass(100)
      for (const actor of stage.actors) if (actor.isOn) for (const code of codes(stage, actor)) seen.add(code)
    }
    expect([...seen].filter((code) => code === 'leader.none')).toEqual([])
    expect(leaderOf(stage)).not.toBe(former)
  })

  test('names machines that expect a different cluster size, with both sizes', async () => {
    const stage = await cast({ count: 3, expect: 3, settings: (i) => (i === 0 ? { expect: 5 } : {}) })
    stage.pass(2_000)
    expect(problem(stage, stage.actor(0), 'founding.expect-differs').message).toMatch(
      /this node expects 5 machines, but host-1 expects 3, host-2 expects 3$/,
    )
  })

  test('reports missing machines with a hint after half a minute, until they appear', async () => {
    const stage = await cast({ count: 3, expect: 3, off: (i) => i > 0 })
    const [a, b, c] = stage.actors
    if (a === undefined || b === undefined || c === undefined) throw new Error()
    stage.pass(DISCOVERY_MS - 1_000)
    expect(codes(stage, a)).not.toContain('founding.machines-missing')
    stage.pass(2_000)
    const { message, hint, severity } = problem(stage, a, 'founding.machines-missing')
    expect(severity).toBe('warning')
    expect(message).toContain('2 more machines: 1 of 3')
    expect(hint).toContain('power on the missing machines')
    stage.switchOn(b)
    stage.switchOn(c)
    stage.pass(10_000)
    expect(codes(stage, a)).toEqual([])
  })

  test('reports unanswered bootstrap requests with a firewall hint', async () => {
    const stage = await cast({ count: 2, expect: 2, off: (i) => i > 0 })
    stage.drop = (_from, _to, { kind }) => kind === 'promise'
    stage.switchOn(stage.actor(1))
    stage.pass(DISCOVERY_MS + 10_000)
    const { hint } = problem(stage, stage.actor(0), 'founding.unanswered')
    expect(hint).toContain('allow TCP in both directions')
  })

  test('reports a visible cluster that does not send its genesis, until it does', async () => {
    const stage = await cast({ count: 3, expect: 2, off: (i) => i === 2 })
    stage.until(() => stage.actor(0).state.genesisId !== null)
    const late = stage.actor(2)
    stage.drop = (_from, to, { kind }) => to === late && kind === 'genesis.share'
    stage.switchOn(late)
    stage.pass(DISCOVERY_MS - 2_000)
    expect(codes(stage, late)).not.toContain('genesis.not-given')
    stage.pass(10_000)
    expect(problem(stage, late, 'genesis.not-given').hint).toContain('TCP')
    stage.drop = () => false
    stage.until(() => late.state.genesisId !== null)
    stage.pass(2_000)
    expect(codes(stage, late)).not.toContain('genesis.not-given')
  })

  test('reports that the cluster of a pinned token cannot be found', async () => {
    const pin = digest('ab'.repeat(32))
    const stage = await cast({ count: 1, expect: 1, settings: () => ({ pin }) })
    stage.pass(DISCOVERY_MS + 2_000)
    expect(problem(stage, stage.actor(0), 'genesis.pinned-missing').message).toContain('abababababab')
    expect(statusIn(stage, stage.actor(0)).waitingFor).toMatchObject([
      expect.stringMatching(/^cluster abababababab, which the token is pinned to \(/),
    ])
  })

  test('reports orphaned datastore data on the affected machine and on its peers', async () => {
    const data = { ...NO_DATASTORE, dataPresent: true, dataEpoch: 1 }
    const stage = await cast({ count: 3, expect: 3, distribution: (i) => (i === 0 ? data : NO_DATASTORE) })
    stage.pass(2_000)
    expect(problem(stage, stage.actor(0), 'datastore.orphan').hint).toContain('muster reset')
    expect(problem(stage, stage.actor(1), 'founding.datastore-found').message).toContain(
      'unknown cluster on host-0',
    )
  })

  test('reports a configuration that differs from the plan, with the key and both values', async () => {
    const stage = await formed({
      count: 3,
      settings: (i) => (i === 0 ? { cluster: { ...CLUSTER, maxNodes: 9 } } : {}),
    })
    stage.pass(3_000)
    const differs = stage.actors.filter((actor) => codes(stage, actor).includes('config.differs'))
    expect(differs.length).toBeGreaterThan(0)
    for (const actor of differs)
      expect(problem(stage, actor, 'config.differs').message).toMatch(
        /max_nodes is \d+ here, \d+ in the cluster/,
      )
  })

  test('reports differing operator keys only on machines whose configuration lists operators', async () => {
    const [added, named] = ['A', 'B'].map((letter) => nodeId(`12D3KooW${letter.repeat(44)}`))
    if (added === undefined || named === undefined) throw new Error('there are two')
    const stage = await formed({
      count: 3,
      settings: (i) => (i === 0 ? { cluster: { ...CLUSTER, operators: [named] } } : {}),
    })
    stage.pass(3_000)
    // Simulate `muster operator add`.
    for (const actor of stage.actors)
      amend(actor, { settings: { ...planIn(actor).plan.settings, operators: [added] } })
    expect(problem(stage, stage.actor(0), 'config.differs').message).toContain(
      `operators is ${named} here, ${added} in the cluster`,
    )
    for (const actor of stage.actors.slice(1)) expect(codes(stage, actor)).not.toContain('config.differs')
  })

  test('includes problems that the host reports', async () => {
    const stage = await formed({ count: 3 })
    const actor = stage.actor(0)
    const named = { code: 'mesh.no-wireguard', severity: 'error', message: 'm', hint: 'h' } as const
    stage.tell(actor, { kind: 'mesh', facts: { up: false, peers: [], problems: [named] } })
    stage.pass(1_500)
    expect(problem(stage, actor, 'mesh.no-wireguard').since).toMatch(/^2023-/)
    expect(waits(stage, actor)).toContain('the mesh interface with 10.86.0.')
    expect(statusIn(stage, actor).self.stage).toBe('meshing')
  })
})
