import { describe, expect, test } from 'vitest'
import { type Actor, type Cast, leaderOf, planIn, statusIn } from '../harness.ts'
import { command, type SlotStage, slotted, upgrade } from '../os-harness.ts'

const serversIn = (stage: Cast): Actor[] =>
  stage.actors.filter(({ id }) => planIn(leaderOf(stage)).plan.voters.includes(id))
const agentsIn = (stage: Cast): Actor[] => stage.actors.filter((actor) => !serversIn(stage).includes(actor))
const osIn = (stage: SlotStage) => planIn(leaderOf(stage)).plan.os
const bootedBy = (stage: SlotStage, actor: Actor): string | null | undefined =>
  stage.slots.get(actor)?.facts.booted.digest
const isOver = (stage: SlotStage): boolean => {
  const leader = stage.actors.find(({ isOn, state }) => isOn && state.replication.leadership !== null)
  if (leader === undefined) return false
  const { plan } = planIn(leader)
  return plan.os !== null && plan.members.every(({ id }) => plan.os?.moved.includes(id))
}

const back = (stage: SlotStage): string =>
  command(stage, leaderOf(stage), { verb: 'rollout', to: 'rollback' })

describe('an OS rollback', () => {
  test('returns every machine to its previous image, even if that image’s digest is unknown', async () => {
    const stage = await slotted({ count: 5 }, null)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => isOver(stage))
    expect(back(stage)).toBe('ok')
    expect(statusIn(stage, leaderOf(stage)).rollout).toMatchObject({
      number: 2,
      target: 'the image before good-1',
      isBack: true,
    })
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toHaveLength(10)
    for (const actor of stage.actors) expect(bootedBy(stage, actor)).toBeNull()
    expect(statusIn(stage, stage.actor(0)).problems).toEqual([])
  })

  test('of a halted upgrade reboots only the machines that run the new image', async () => {
    const stage = await slotted({ count: 5 }, null)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => osIn(stage)?.moved.length === 1)
    stage.bad.set('good-1', 'it died')
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    const [first, fallen] = stage.boots
    if (fallen === undefined) throw new Error('nobody fell back')
    expect(back(stage)).toBe('ok')
    stage.workUntil(() => isOver(stage))
    expect(stage.boots).toEqual([first, fallen, first])
    expect(statusIn(stage, fallen).problems).toEqual([])
  })

  test('rolls back every machine that can, then halts for a machine without a previous image', async () => {
    const stage = await slotted({ count: 5 }, null)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => isOver(stage))
    const [stuck] = serversIn(stage).filter((actor) => actor !== leaderOf(stage))
    const slot = stuck === undefined ? undefined : stage.slots.get(stuck)
    if (stuck === undefined || slot === undefined) throw new Error('no server')
    slot.facts = { ...slot.facts, isReversible: false }
    stage.tell(stuck, { kind: 'os', facts: slot.facts })
    back(stage)
    stage.workUntil(() => osIn(stage)?.state === 'halted')
    expect(stage.actors.filter((actor) => bootedBy(stage, actor) === 'good-1')).toEqual([stuck])
    expect(osIn(stage)?.reason).toMatch(/^host-\d: there is nothing to roll back to/)
    const { problems } = statusIn(stage, stuck)
    expect(problems.find(({ code }) => code === 'os.halted')?.hint).toMatch(
      /another image with `muster upgrade`/,
    )
  })

  test('includes an agent that the new image made unhealthy', async () => {
    const stage = await slotted({ count: 5 }, null)
    upgrade(stage, leaderOf(stage), 'good-1')
    stage.workUntil(() => isOver(stage))
    const [agent] = agentsIn(stage)
    if (agent === undefined) throw new Error('there is no agent')
    stage.tell(agent, { kind: 'mesh', facts: { up: false, peers: [], problems: [] } })
    stage.until(() => statusIn(stage, agent).self.stage !== 'ready')
    back(stage)
    stage.workUntil(() => stage.boots.slice(5).includes(agent))
    expect(bootedBy(stage, agent)).toBeNull()
  })
})
