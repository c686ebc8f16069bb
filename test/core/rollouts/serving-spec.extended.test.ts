import { expect, test } from 'vitest'
import { runSchedule } from '../../../sim/engine/run-schedule.ts'
import { machines, scheduleOf } from '../../../sim/engine/scenario.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import { publicStatus } from '../../../src/features/dashboard/core/public-view.ts'
import { type Actor, leaderOf, planIn, sendCommand, statusIn, type TestWorld } from '../harness.ts'
import { agentsOf, configure, orderOf, reconcileUntil, running, serversOf } from '../k3s-harness.ts'

const [OLD, NEW] = ['v1.30.0+k3s1', 'v1.30.4+k3s1']
const FAILURE = 'the workloads check fails: default/till is not ready again'
const rolloutIn = (world: TestWorld) => planIn(leaderOf(world)).plan.rollout

/** The fake hosts apply their desired state. Checks fail on the `broken` machines while they run the new version. */
function checkUntil(world: TestWorld, state: string, broken: readonly Actor[]): void {
  reconcileUntil(world, () => {
    for (const actor of world.actors) {
      const { spec: order, baseline } = actor.state.serving
      const isNew = orderOf(actor).version === NEW
      if (order?.phase === 'before' && baseline !== order.change) {
        expect(orderOf(actor).revision).toBe(actor.state.distribution.revision)
        world.dispatch(actor, { kind: 'serving.baseline', change: order.change })
      } else if (order?.phase === 'after') {
        expect(baseline).toBe(order.change)
        const result = {
          failure: isNew && broken.includes(actor) ? FAILURE : null,
          isOverdue: true,
          skipped: null,
        }
        world.dispatch(actor, { kind: 'serving.result', spec: order, result })
      }
    }
    return rolloutIn(world)?.state === state
  })
}

test.each([
  ['server', serversOf],
  ['agent', agentsOf],
])(
  'a k3s upgrade halts at the first %s that fails the serving checks, and can then be rolled back',
  async (_, machinesOf) => {
    const world = await running({ count: 5, hasServingChecks: true })
    const broken = machinesOf(world)
    configure(world, { version: NEW })
    checkUntil(world, 'halted', broken)
    expect(rolloutIn(world)?.reason).toContain(FAILURE)
    expect(broken.filter((actor) => orderOf(actor).version === NEW)).toHaveLength(1)
    for (const status of world.actors.map((actor) => statusIn(world, actor))) {
      expect(status.rollout?.nodes.map(({ detail }) => detail)).toContain(FAILURE)
      expect(JSON.stringify(publicStatus(status))).not.toContain('default/till')
    }
    sendCommand(world, leaderOf(world), {
      verb: 'config',
      settings: { k3s: rolloutIn(world)?.before?.settings ?? null },
      acceptDowntime: false,
      allowDowngrade: true,
    })
    checkUntil(world, 'done', broken)
    expect(world.actors.map((actor) => orderOf(actor).version)).toEqual(world.actors.map(() => OLD))
  },
)

test.each([
  [1, 'k3s'],
  [3, 'k3s'],
  [1, 'none'],
  [3, 'etcd'],
] as const)(
  'an OS rollout in a %i-machine cluster with the distribution %s stops after the first machine, which returns to the previous image, if the new image fails a serving check',
  async (count, distribution) => {
    const policy = { ...DEFAULT_ROLLOUT_POLICY, healthDeadlineMs: 60_000, acceptDowntime: count === 1 }
    const faults = [{ kind: 'upgrade', at: 120_000, machine: 0, image: 'podless-1', policy } as const]
    const { violation, counts } = await runSchedule(
      scheduleOf({
        expect: count,
        machines: machines(count),
        distribution,
        hasSlots: true,
        faults,
        calmAt: 300_000,
      }),
    )
    expect(violation).toBeNull()
    expect(counts.get('failed serving checks')).toBe(1)
    expect(counts.get('systems taken back')).toBe(1)
  },
)
