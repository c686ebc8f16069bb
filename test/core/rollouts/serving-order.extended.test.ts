import { expect, test } from 'vitest'
import { machines, scheduleOf } from '../../../sim/engine/scenario.ts'
import { runSchedule } from '../../../sim/engine/world.ts'
import { DEFAULT_POLICY } from '../../../src/core/plan/os.ts'
import { publicStatus } from '../../../src/core/status/public-view.ts'
import { type Actor, type Cast, leaderOf, planIn, statusIn } from '../harness.ts'
import { agentsOf, configure, orderOf, running, serversOf, workUntil } from '../k3s-harness.ts'

const [OLD, NEW] = ['v1.30.0+k3s1', 'v1.30.4+k3s1']
const FAILURE = 'the workloads check fails: default/till is not ready again'
const rolloutIn = (stage: Cast) => planIn(leaderOf(stage)).plan.rollout

/** The hosts answer their orders. The checks fail on the `broken` machines while these run the new version. */
function checkUntil(stage: Cast, state: string, broken: readonly Actor[]): void {
  workUntil(stage, () => {
    for (const actor of stage.actors) {
      const { order, baseline } = actor.state.serving
      const isNew = orderOf(actor).version === NEW
      if (order?.phase === 'before' && baseline !== order.change) {
        expect(orderOf(actor).revision).toBe(actor.state.distribution.revision)
        stage.tell(actor, { kind: 'serving.baseline', change: order.change })
      } else if (order?.phase === 'after') {
        expect(baseline).toBe(order.change)
        const result = {
          failure: isNew && broken.includes(actor) ? FAILURE : null,
          isOverdue: true,
          skipped: null,
        }
        stage.tell(actor, { kind: 'serving.result', order, result })
      }
    }
    return rolloutIn(stage)?.state === state
  })
}

test.each([
  ['server', serversOf],
  ['agent', agentsOf],
])(
  'a k3s upgrade halts at the first %s that fails a check, every machine says why, and the rollback completes',
  async (_, machinesOf) => {
    const stage = await running({ count: 5, hasServingChecks: true })
    const broken = machinesOf(stage)
    configure(stage, { version: NEW })
    checkUntil(stage, 'halted', broken)
    expect(rolloutIn(stage)?.reason).toContain(FAILURE)
    expect(broken.filter((actor) => orderOf(actor).version === NEW)).toHaveLength(1)
    for (const status of stage.actors.map((actor) => statusIn(stage, actor))) {
      expect(status.rollout?.nodes.map(({ detail }) => detail)).toContain(FAILURE)
      expect(JSON.stringify(publicStatus(status))).not.toContain('default/till')
    }
    stage.tell(leaderOf(stage), {
      kind: 'command',
      request: 'back',
      who: 'root',
      why: null,
      operator: null,
      command: {
        verb: 'config',
        settings: { k3s: rolloutIn(stage)?.before?.settings ?? null },
        acceptDowntime: false,
        allowDowngrade: true,
      },
    })
    checkUntil(stage, 'done', broken)
    expect(stage.actors.map((actor) => orderOf(actor).version)).toEqual(stage.actors.map(() => OLD))
  },
)

test.each([1, 3])(
  'in a cluster of %i, one machine tries an image on which no pod starts, and falls back',
  async (count) => {
    const policy = { ...DEFAULT_POLICY, healthDeadlineMs: 60_000, acceptDowntime: count === 1 }
    const faults = [{ kind: 'upgrade', at: 120_000, machine: 0, image: 'podless-1', policy } as const]
    const { violation, counts } = await runSchedule(
      scheduleOf({
        expect: count,
        machines: machines(count),
        distribution: 'k3s',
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
