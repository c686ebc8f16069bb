/** Drives clusters to the bounds of the plan's lists and counters, with all oracles watching. */
import { expect, test } from 'vitest'
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import type { Fault } from '../../sim/faults/list.ts'
import type { OperatorCommand } from '../../sim/faults/operator-requests.ts'
import { VOTER_CHANGES_MAX } from '../../src/core/base/timing.ts'
import { GENERATIONS_MAX } from '../../src/core/generations/generation.ts'
import { DEPARTED_MAX } from '../../src/core/plan/plan.ts'
import { crash, expectReady, planOf, problemsOf, simulate } from './run-scenario.ts'

const FORMED_AT = 40_000
const [SERVER, CHANGING] = [0, 1]

const command = (at: number, verb: OperatorCommand['verb']): Fault => ({
  at,
  kind: 'command',
  machine: SERVER,
  other: CHANGING,
  verb,
  as: 'agent',
  authorized: true,
})
const wipe = (at: number): Fault => ({ at, kind: 'wipe', machine: CHANGING, offMs: 100 })

/** Builds a cluster of one server and one agent, to which the same faults happen in every round. */
const repeated = (rounds: number, everyMs: number, faultsAt: (at: number) => Fault[]): Scenario => ({
  expect: 2,
  machines: [{ preference: 'prefer' }, {}],
  servers: 1,
  distribution: 'none',
  faults: Array.from({ length: rounds }, (_, round) => faultsAt(FORMED_AT + round * everyMs)).flat(),
  calmAt: FORMED_AT + rounds * everyMs,
})

const reinstallations = (rounds: number): Scenario =>
  repeated(rounds, 5_000, (at) => [command(at, 'remove'), wipe(at + 500)])

test.each([1, 2, 3, 4, 5])(
  'a full command window drains although the servers crash in turn (seed %i)',
  async (seed) => {
    const run = await simulate({
      seed,
      expect: 3,
      machines: machines(3),
      network: { delaysMs: [5, 50, 200] },
      faults: [
        { at: FORMED_AT, kind: 'command-series', machine: 0, rounds: 90, atOnce: 2 + seed, everyMs: 1_000 },
        ...[0, 1, 2].map((machine) => crash(65_100 + machine * 20_000, machine, 5_000)),
      ],
      calmAt: 140_000,
    })
    expectReady(run)
    expect(run.count('commands accepted')).toBeGreaterThan(0.8 * run.count('commands to config'))
  },
)

test('machines can still be removed and admitted when the list of former members is full', async () => {
  const run = await simulate(reinstallations(DEPARTED_MAX + 4))
  expectReady(run)
  expect(run.count('commands accepted')).toBe(DEPARTED_MAX + 4)
  expect(planOf(run.machine(SERVER)).departed).toHaveLength(DEPARTED_MAX)
  expect(problemsOf(run.machine(SERVER))).toEqual([])
})

test.each([
  [21, []],
  [22, ['cluster.limit.addresses']],
  [28, ['cluster.limit.addresses']],
])(
  'after %i reinstallations, a mesh of 30 addresses has admitted every machine and reports %j',
  async (rounds, problems) => {
    const run = await simulate({
      ...reinstallations(rounds),
      membership: { vpnCidr: '10.86.0.0/27', maxNodes: 10 },
    })
    expectReady(run)
    expect(problemsOf(run.machine(SERVER))).toEqual(problems)
  },
)

const revocations = (rounds: number): Scenario =>
  repeated(rounds, 6_000, (at) => [command(at, 'revoke'), wipe(at + 500), command(at + 5_000, 'approve')])

test('a cluster warns before its list of revocations is full', async () => {
  const run = await simulate(revocations(DEPARTED_MAX - 10))
  expect(problemsOf(run.machine(SERVER))).toContain('cluster.limit.revocations')
})

test('a token rotation makes room in a full list of revocations', async () => {
  const { faults = [], ...scenario } = revocations(DEPARTED_MAX + 4)
  const at = FORMED_AT + DEPARTED_MAX * 6_000 - 500
  const run = await simulate({
    ...scenario,
    faults: [...faults, { at, kind: 'rotate', machine: SERVER, acceptDowntime: true }],
  })
  expectReady(run)
  expect(run.count('commands refused')).toBe(0)
  expect(problemsOf(run.machine(SERVER))).not.toContain('cluster.limit.revocations')
})

test('a cluster warns, and still works, after its last possible recovery', async () => {
  const run = await simulate({
    ...repeated(GENERATIONS_MAX, 80_000, (at) => [
      command(at, 'promote'),
      wipe(at + 5_000),
      { at: at + 45_000, kind: 'recover', machine: SERVER, signed: true },
    ]),
    operator: true,
  })
  expectReady(run)
  expect(run.machine(SERVER).disk.durable?.eras).toHaveLength(GENERATIONS_MAX)
  expect(problemsOf(run.machine(SERVER))).toEqual(['cluster.limit.recoveries'])
})

test('`muster recover` on every machine empties a full history of server changes', async () => {
  // Only a set of servers that never existed before lengthens the history, so the servers are replaced in turn.
  const rounds = VOTER_CHANGES_MAX / 2 + 1
  const replacements = Array.from({ length: rounds }, (_, round): Fault[] => {
    const [at, other, machine] = [FORMED_AT + round * 20_000, round % 3, (round + 1) % 3]
    const target = { kind: 'command', machine, other, as: 'server', authorized: true } as const
    return [
      { ...target, at, verb: 'remove' },
      { at: at + 8_000, kind: 'wipe', machine: other, offMs: 100 },
      { ...target, at: at + 16_000, verb: 'promote' },
    ]
  })
  const fullAt = FORMED_AT + rounds * 20_000
  const run = await simulate({
    expect: 3,
    machines: machines(3),
    distribution: 'none',
    faults: [
      ...replacements.flat(),
      ...[0, 1, 2].map(
        (machine): Fault => ({ at: fullAt + machine * 20_000, kind: 'recover', machine, signed: false }),
      ),
    ],
    calmAt: fullAt + 60_000,
  })
  expectReady(run)
  expect(run.machine(0).disk.durable?.eras[0]?.start.base.chain.length).toBeGreaterThanOrEqual(
    VOTER_CHANGES_MAX,
  )
  expect(problemsOf(run.machine(0))).not.toContain('era.full')
})
