import { describe, expect, test } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import {
  DISCOVERY_GRACE_MS,
  LEADERLESS_GRACE_MS,
  UNREACHABLE_AFTER_MS,
} from '../../../src/core/base/timing.ts'
import { atLeast } from '../../defined.ts'
import {
  type Actor,
  createWorld,
  followersOf,
  formed,
  leaderOf,
  patchPlan,
  planIn,
  statusIn,
  type TestWorld,
} from '../harness.ts'

const codes = (world: TestWorld, actor: Actor): string[] =>
  statusIn(world, actor).problems.map(({ code }) => code)
const problem = (world: TestWorld, actor: Actor, code: string) => {
  const found = statusIn(world, actor).problems.find((each) => each.code === code)
  if (found === undefined) throw new Error(`no problem ${code}, but ${codes(world, actor).join(', ')}`)
  return found
}
const waits = (world: TestWorld, actor: Actor): string => statusIn(world, actor).waitingFor.join('; ')

describe('the `waitingFor` field of a node’s status', () => {
  test.each([
    [1, 3, '2 more machines: 1 of 3 are here'],
    [2, 3, '1 more machine: 2 of 3 are here'],
    [3, 5, '2 more machines: 3 of 5 are here'],
    [4, 5, 'late machines: 4 of 5 are here, enough to form a cluster soon'],
  ])(
    'shows that bootstrap is waiting for more machines if %i of %i expected machines are present',
    async (count, expected, text) => {
      const world = await createWorld({ count, expect: expected })
      world.pass(1_500)
      expect(waits(world, world.actor(0))).toContain(text)
    },
  )

  test('shows when the wait began, and still shows the same time an hour later', async () => {
    const world = await createWorld({ count: 1, expect: 3 })
    world.pass(2_000)
    const before = waits(world, world.actor(0))
    world.pass(3_600_000)
    expect(before).toMatch(/\(since 2023-11-14T22:13:2[01]/)
    expect(waits(world, world.actor(0))).toBe(before)
  })

  test('names the server that is initialising the datastore during bootstrap, and is empty on a ready node', async () => {
    const world = await formed({ count: 3, cluster: { distribution: 'etcd' } })
    world.until(() => planIn(world.actor(0)).plan.act !== null)
    const { plan } = planIn(world.actor(0))
    const holder = plan.members.find(({ id }) => id === plan.act?.node)
    expect(waits(world, world.actor(0))).toContain(`${holder?.name} to initialise the datastore`)
    const quiet = await formed({ count: 3 })
    quiet.pass(5_000)
    expect(statusIn(quiet, quiet.actor(0)).waitingFor).toEqual([])
    expect(statusIn(quiet, quiet.actor(0)).self.stage).toBe('ready')
  })

  test('says that the node waits for an operator if the node is blocked because its state directory is on a tmpfs', async () => {
    const world = await createWorld({ count: 1, ephemeral: () => 'it is a tmpfs' })
    expect(waits(world, world.actor(0))).toContain('an operator (see problems)')
    expect(problem(world, world.actor(0), 'state.ephemeral').message).toContain('it is a tmpfs')
  })
})

describe('the problem list in the status', () => {
  test('names a powered-off server as unreachable, and is empty again after the server is powered on', async () => {
    const world = await formed({ count: 3 })
    world.pass(5_000)
    const [unreachable] = atLeast(1, followersOf(world))
    const leader = leaderOf(world)
    world.switchOff(unreachable)
    world.pass(UNREACHABLE_AFTER_MS + 2_000)
    const name = planIn(leader).plan.members.find(({ id }) => id === unreachable.id)?.name
    expect(problem(world, leader, `node.silent.${name}`).message).toContain(`${name} (server, 10.86.0.`)
    expect(statusIn(world, leader).cluster.state).toBe('degraded')
    world.switchOn(unreachable)
    world.pass(5_000)
    expect(codes(world, leader)).toEqual([])
    expect(statusIn(world, leader).cluster.state).toBe('formed')
  })

  test('includes no unreachable peers right after this node starts, even if all peers are powered off', async () => {
    const world = await formed({ count: 3 })
    const [restarted] = atLeast(1, followersOf(world))
    for (const actor of world.actors) world.switchOff(actor)
    world.switchOn(restarted)
    expect(codes(world, restarted).filter((code) => code.startsWith('node.silent'))).toEqual([])
    world.pass(UNREACHABLE_AFTER_MS)
    expect(codes(world, restarted)).toContain('leader.none')
  })

  test('says that there is no leader, how many servers are needed and which are unreachable, if two of three servers are powered off', async () => {
    const world = await formed({ count: 3 })
    world.pass(5_000)
    const [a, b, c] = atLeast(3, world.actors)
    world.switchOff(b)
    world.switchOff(c)
    world.pass(LEADERLESS_GRACE_MS + 10_000)
    const { message, hint } = problem(world, a, 'leader.none')
    expect(message).toMatch(/^no leader: 2 of 3 servers are needed, but host-\d, host-\d are unreachable$/)
    expect(hint).toContain('the shared address and cluster changes need a leader')
    expect(statusIn(world, a).cluster.state).toBe('degraded')
  })

  test('does not report a missing leader during a short election', async () => {
    const world = await formed({ count: 3 })
    world.pass(5_000)
    const former = leaderOf(world)
    const seen = new Set<string>()
    world.switchOff(former)
    for (let i = 0; i < 50; i++) {
      world.pass(100)
      for (const actor of world.actors) if (actor.isOn) for (const code of codes(world, actor)) seen.add(code)
    }
    expect([...seen].filter((code) => code === 'leader.none')).toEqual([])
    expect(leaderOf(world)).not.toBe(former)
  })

  test('says how many machines each node expects if the nodes are configured with different cluster sizes', async () => {
    const world = await createWorld({ count: 3, expect: 3, settings: (i) => (i === 0 ? { expect: 5 } : {}) })
    world.pass(2_000)
    expect(problem(world, world.actor(0), 'founding.expect-differs').message).toMatch(
      /this node expects 5 machines, but host-1 expects 3, host-2 expects 3$/,
    )
  })

  test('suggests powering on more machines if too few for bootstrap are discovered within 30 seconds', async () => {
    const world = await createWorld({ count: 3, expect: 3, off: (i) => i > 0 })
    const [a, b, c] = atLeast(3, world.actors)
    world.pass(DISCOVERY_GRACE_MS - 1_000)
    expect(codes(world, a)).not.toContain('founding.machines-missing')
    world.pass(2_000)
    const { message, hint, severity } = problem(world, a, 'founding.machines-missing')
    expect(severity).toBe('warning')
    expect(message).toContain('2 more machines: 1 of 3')
    expect(hint).toContain('power on the missing machines')
    world.switchOn(b)
    world.switchOn(c)
    world.pass(10_000)
    expect(codes(world, a)).toEqual([])
    expect(statusIn(world, c).self.stage).toBe('ready')
  })

  test('suggests allowing TCP in both directions if a peer does not answer bootstrap requests', async () => {
    const world = await createWorld({ count: 2, expect: 2, off: (i) => i > 0 })
    world.drop = (_from, _to, { kind }) => kind === 'promise'
    world.switchOn(world.actor(1))
    world.pass(DISCOVERY_GRACE_MS + 10_000)
    const { hint } = problem(world, world.actor(0), 'founding.unanswered')
    expect(hint).toContain('allow TCP in both directions')
  })

  test('includes genesis.not-given for as long as a discovered cluster does not answer this node’s requests for the genesis', async () => {
    const world = await createWorld({ count: 3, expect: 2, off: (i) => i === 2 })
    world.until(() => world.actor(0).state.genesisId !== null)
    const late = world.actor(2)
    world.drop = (_from, to, { kind }) => to === late && kind === 'genesis.share'
    world.switchOn(late)
    world.pass(DISCOVERY_GRACE_MS - 2_000)
    expect(codes(world, late)).not.toContain('genesis.not-given')
    world.pass(10_000)
    expect(problem(world, late, 'genesis.not-given').hint).toContain('TCP')
    world.drop = () => false
    world.until(() => late.state.genesisId !== null)
    world.pass(2_000)
    expect(codes(world, late)).not.toContain('genesis.not-given')
  })

  test('reports that the cluster named by a pinned token cannot be found', async () => {
    const pin = digest('ab'.repeat(32))
    const world = await createWorld({ count: 1, expect: 1, settings: () => ({ pin }) })
    world.pass(DISCOVERY_GRACE_MS + 2_000)
    expect(problem(world, world.actor(0), 'genesis.pinned-missing').message).toContain('abababababab')
    expect(statusIn(world, world.actor(0)).waitingFor).toMatchObject([
      expect.stringMatching(/^cluster abababababab, which the token is pinned to \(/),
    ])
  })

  test('reports a configuration that differs from the plan, with the key and both values', async () => {
    const world = await formed({
      count: 3,
      settings: (i) => (i === 0 ? { cluster: { ...CLUSTER, maxNodes: 9 } } : {}),
    })
    world.pass(3_000)
    const differs = world.actors.filter((actor) => codes(world, actor).includes('config.differs'))
    expect(differs.length).toBeGreaterThan(0)
    for (const actor of differs)
      expect(problem(world, actor, 'config.differs').message).toMatch(
        /max_nodes is \d+ here, \d+ in the cluster/,
      )
  })

  test('includes config.differs for operator keys only on a machine whose own configuration lists operator keys', async () => {
    const [added, named] = atLeast(
      2,
      ['A', 'B'].map((letter) => nodeId(`12D3KooW${letter.repeat(44)}`)),
    )
    const world = await formed({
      count: 3,
      settings: (i) => (i === 0 ? { cluster: { ...CLUSTER, operators: [named] } } : {}),
    })
    world.pass(3_000)
    // Simulate `muster operator add`.
    for (const actor of world.actors)
      patchPlan(actor, { settings: { ...planIn(actor).plan.settings, operators: [added] } })
    expect(problem(world, world.actor(0), 'config.differs').message).toContain(
      `operators is ${named} here, ${added} in the cluster`,
    )
    for (const actor of world.actors.slice(1)) expect(codes(world, actor)).not.toContain('config.differs')
  })

  test('includes a problem of the local machine, such as missing WireGuard support', async () => {
    const world = await formed({ count: 3 })
    const actor = world.actor(0)
    const named = { code: 'mesh.no-wireguard', severity: 'error', message: 'm', hint: 'h' } as const
    world.dispatch(actor, { kind: 'mesh', observed: { up: false, peers: [], problems: [named] } })
    world.pass(1_500)
    expect(problem(world, actor, 'mesh.no-wireguard').since).toMatch(/^2023-/)
    expect(waits(world, actor)).toContain('the mesh interface with 10.86.0.')
    expect(statusIn(world, actor).self.stage).toBe('meshing')
  })
})
