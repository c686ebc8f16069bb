/** Checks rule 38 of docs/protocol.md with crashing leaders and skewed clocks. */
import { expect, test } from 'vitest'
import { randomFrom } from '../../sim/engine/random.ts'
import { STALL_LIMIT_MS } from '../../src/core/rollouts/stall.ts'
import { statusOf } from '../../src/core/status/report.ts'
import { TEST_SEED } from '../options.ts'
import { crash, simulate } from './run-scenario.ts'

const MINUTE = 60_000
const STARTED_AT = MINUTE
const END_AT = STARTED_AT + STALL_LIMIT_MS + 12 * MINUTE

test.for([0, 1, 2])(
  'all members report one stall, although no leader lasts long enough to see it (%i)',
  async (round) => {
    const seed = 3 * TEST_SEED + round
    const random = randomFrom(seed, 'stalled rollouts')
    // Each server loses its power every twelve minutes. The fourth machine is an agent, and stays off.
    const firstServer = random.pick([0, 1, 2])
    const powerCuts = [1, 2, 3, 4, 5, 6, 7].map((n) =>
      crash(STARTED_AT + n * 4 * MINUTE, (firstServer + n) % 3, random.pick([1_000, 20_000, MINUTE])),
    )

    const run = await simulate({
      seed,
      expect: 4,
      servers: 3,
      distribution: 'none',
      hasGuardedCommands: true,
      machines: [0, 1, 2, 3].map((index) => ({
        preference: index === 3 ? 'avoid' : 'neutral',
        driftPpm: random.pick([-500, 0, 500]),
        wallOffsetMs: random.pick([-3_600_000, 0, 7 * MINUTE, 86_400_000]),
      })),
      faults: [
        crash(STARTED_AT - 20_000, 3, 2 * END_AT),
        {
          kind: 'run-all',
          at: STARTED_AT,
          machine: 0,
          how: 'nothing',
          ms: 200,
          end: 'succeeds',
          acceptDowntime: false,
        },
        ...powerCuts,
      ],
      calmAt: 3 * END_AT,
      endAt: END_AT,
    })

    const stalls = run.machines.slice(0, 3).map((machine) => {
      const problems = machine.state === null ? [] : statusOf(machine.state, machine.clock()).problems
      return problems.find(({ code }) => code === 'errand.stalled')
    })
    expect(stalls[0]?.message).toContain('host-3 is unreachable')
    expect(stalls).toEqual([stalls[0], stalls[0], stalls[0]])
  },
)
