import { describe, expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import { crash, expectReady, planOf, problemsOf, simulate, stageOf } from './run-scenario.ts'

const dies = (at: number, machine: number): Fault => ({ at, machine, kind: 'dies' })
const command = (
  at: number,
  machine: number,
  verb: Extract<Fault, { kind: 'command' }>['verb'],
  other: number,
): Fault => ({ at, machine, other, kind: 'command', verb, as: 'server', authorized: true })

/** Three servers with a datastore, and two agents that can replace them. */
const five: Scenario = {
  expect: 5,
  machines: machines(5),
  servers: 3,
  membership: { promote: 'any', replaceAfterMs: 20_000 },
}

async function roles(): Promise<{ readonly servers: number[]; readonly agents: number[] }> {
  const run = await simulate({ ...five, calmAt: 60_000 })
  const { voters } = planOf(run.machine(0))
  const all = [0, 1, 2, 3, 4]
  const isServer = (i: number): boolean => voters.includes(run.machine(i).keys.id)
  return { servers: all.filter(isServer), agents: all.filter((i) => !isServer(i)) }
}

describe('simulated server loss:', () => {
  test('losing two of three servers causes no automatic change, and is reported as leader.none', async () => {
    const { servers } = await roles()
    const [one, two, three] = servers
    if (one === undefined || two === undefined || three === undefined) throw new Error('no servers')
    const faults = [dies(60_000, one), dies(60_000, two)]
    const run = await simulate({ ...five, faults, calmAt: 61_000, endAt: 300_000 })
    expect(planOf(run.machine(three)).departed).toEqual([])
    expect(planOf(run.machine(three)).voters).toHaveLength(3)
    expect(problemsOf(run.machine(three))).toContain('leader.none')
  })

  test('a dead server is removed from the datastore and from the voters before an agent is promoted in its place', async () => {
    const { servers } = await roles()
    const [gone] = servers
    if (gone === undefined) throw new Error('no server')
    const run = await simulate({ ...five, faults: [dies(60_000, gone)], calmAt: 61_000 })
    expectReady(run)
    const plan = planOf(run.machine(servers[1] ?? 0))
    expect(plan.departed).toMatchObject([{ id: run.machine(gone).keys.id, why: 'dead' }])
    expect(plan.datastore.members).toHaveLength(3)
    expect(run.count('datastore members removed')).toBe(1)
    const causes = plan.history.map(({ cause }) => cause)
    const order = ['replace-dead', 'datastore-left', 'left', 'promote', 'join', 'joined']
    expect(causes.slice(-order.length)).toEqual(order)
  })

  test.each(['etcd', 'k3s'] as const)(
    'a lost %s server rejoins as an agent if it was replaced meanwhile, and is promoted again after further server losses',
    async (distribution) => {
      const { servers } = await roles()
      const [away, ...others] = servers
      const [one, two] = others
      if (away === undefined || one === undefined || two === undefined) throw new Error('no servers')
      const back = crash(60_000, away, 60_000)
      const first = await simulate({ ...five, distribution, faults: [back], calmAt: 121_000 })
      expectReady(first)
      const isServer = (run: typeof first): boolean =>
        planOf(run.machine(away)).voters.includes(run.machine(away).keys.id)
      expect(stageOf(first.machine(away))).toBe('ready')
      expect(isServer(first)).toBe(false)
      expect(planOf(first.machine(one)).departed).toEqual([])
      const faults = [back, dies(200_000, one), dies(300_000, two)]
      const second = await simulate({ ...five, distribution, faults, calmAt: 301_000 })
      expectReady(second)
      expect(isServer(second)).toBe(true)
      expect(planOf(second.machine(away)).datastore.members).toHaveLength(3)
    },
  )

  test('a server is not removed from the cluster if it has repeated outages of only 14 s each', async () => {
    const { servers } = await roles()
    const [flapping] = servers
    if (flapping === undefined) throw new Error('no server')
    const faults = [0, 1, 2, 3, 4].map((i) => crash(60_000 + i * 25_000, flapping, 14_000))
    const run = await simulate({ ...five, faults, calmAt: 200_000 })
    expectReady(run)
    expect(planOf(run.machine(flapping)).departed).toEqual([])
    expect(run.count('removals begun')).toBe(0)
  })

  test('muster starts at most four server replacements in eight days if five of seven machines are switched off every night', async () => {
    const dayMs = 600_000
    // Two machines are always on. The others power off in a different order each evening.
    const faults = [0, 1, 2, 3, 4, 5, 6, 7].flatMap((day) =>
      [2, 3, 4, 5, 6].map((i) => {
        const at = day * dayMs + 100_000 + ((i + day) % 5) * 30_000
        return crash(at, i, day * dayMs + 450_000 - at)
      }),
    )
    const scenarioOfSeven: Scenario = { ...five, expect: 7, machines: machines(7) }
    const run = await simulate({ ...scenarioOfSeven, faults, calmAt: 8 * dayMs })
    expectReady(run)
    expect(run.count('removals begun')).toBeGreaterThan(0)
    expect(run.count('removals begun')).toBeLessThan(5)
    const { voters } = planOf(run.machine(0))
    expect(voters).toHaveLength(3)
  })

  test('the removal of a lost server completes despite leader crashes, and releases the disruption lock', async () => {
    const { servers } = await roles()
    const [gone, leader] = servers
    if (gone === undefined || leader === undefined) throw new Error('no servers')
    const faults: Fault[] = [
      dies(60_000, gone),
      {
        at: 79_000,
        machine: 0,
        kind: 'targeted',
        ms: 20_000,
        everyMs: 700,
        how: 'crash',
        offMs: 6_000,
        perMille: 1_000,
        once: true,
      },
    ]
    const run = await simulate({ ...five, faults, calmAt: 110_000 })
    expectReady(run)
    const plan = planOf(run.machine(leader))
    expect(plan.act).toBeNull()
    expect(plan.voters).toHaveLength(3)
    expect(plan.voters).not.toContain(run.machine(gone).keys.id)
  })

  test('a server catches up with the new set of voters if it was offline while another server was being removed', async () => {
    const { servers } = await roles()
    const [offline, gone, issuer] = servers
    if (offline === undefined || gone === undefined || issuer === undefined) throw new Error('no servers')
    const scenario: Scenario = { ...five, membership: { promote: 'any', replaceAfterMs: 0 } }
    const faults = [command(60_000, issuer, 'remove', gone), crash(75_000, offline, 30_000)]
    const run = await simulate({ ...scenario, faults, calmAt: 106_000 })
    expectReady(run)
    const plan = planOf(run.machine(offline))
    expect(plan.voters).not.toContain(run.machine(gone).keys.id)
    expect(run.machine(offline).disk.durable?.certified?.chain.length).toBeGreaterThan(0)
  })
})

describe('a revoked machine', () => {
  test('needs an operator’s approval to rejoin after it is wiped and has a new key', async () => {
    const { servers, agents } = await roles()
    const [issuer] = servers
    const [revoked] = agents
    if (issuer === undefined || revoked === undefined) throw new Error('no agent')
    const faults: Fault[] = [
      command(60_000, issuer, 'revoke', revoked),
      { at: 80_000, machine: revoked, kind: 'wipe', offMs: 1_000 },
    ]
    const run = await simulate({ ...five, faults, calmAt: 82_000 })
    expectReady(run)
    const plan = planOf(run.machine(issuer))
    const back = run.machine(revoked)
    expect(plan.departed.map(({ id }) => id)).toEqual(back.formerIds)
    expect(plan.members.map(({ id }) => id)).not.toContain(back.keys.id)
    expect(stageOf(back)).toBe('joining')
    expect(problemsOf(run.machine(issuer))).toContain('node.pending')
  })
})
