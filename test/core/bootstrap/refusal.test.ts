import { describe, expect, test } from 'vitest'
import { type Actor, type Cast, cast, statusIn } from '../harness.ts'

const find = (stage: Cast, actor: Actor, ...codes: string[]): void =>
  stage.tell(actor, { kind: 'preflight', codes })
const countFormed = ({ actors }: Cast): number =>
  actors.filter(({ state }) => state.genesisId !== null).length

async function three(count = 3): Promise<Cast> {
  const stage = await cast({ count, off: () => true })
  stage.drop = () => true
  for (const actor of stage.actors) stage.switchOn(actor)
  return stage
}

describe('bootstrap with failed preflight checks', () => {
  test.each(['k3s.range-overlap', 'k0s.range-overlap', 'mesh.range-overlap', 'datastore.port-taken'])(
    'waits while a machine reports %s, shows that machine on all nodes, and continues after the fix',
    async (code) => {
      const stage = await three()
      find(stage, stage.actor(1), code, 'disk.small')
      stage.drop = () => false
      stage.pass(120_000)
      expect(countFormed(stage)).toBe(0)
      for (const actor of stage.actors) {
        const { waitingFor, problems } = statusIn(stage, actor)
        const isHere = actor === stage.actor(1)
        expect(waitingFor[0]).toContain(`an operator to fix what keeps ${isHere ? 'this machine' : 'host-1'}`)
        // The affected machine shows the preflight problem itself.
        const hint = problems.find((problem) => problem.code === 'founding.held')?.hint
        expect(hint?.includes('muster status')).toBe(isHere ? undefined : true)
        expect(problems.map((problem) => problem.code)).not.toContain('founding.machines-missing')
      }
      find(stage, stage.actor(1), 'disk.small')
      stage.pass(15_000)
      expect(countFormed(stage)).toBe(3)
    },
  )

  test('does not wait for problems that can be fixed after the cluster has formed', async () => {
    const stage = await three()
    for (const actor of stage.actors) find(stage, actor, 'disk.small', 'mesh.no-wg', 'mesh.port-taken')
    stage.drop = () => false
    stage.pass(15_000)
    expect(countFormed(stage)).toBe(3)
  })

  test('proceeds without the one affected machine of five, which joins afterwards', async () => {
    const stage = await three(5)
    find(stage, stage.actor(1), 'k3s.range-overlap')
    stage.drop = () => false
    stage.pass(60_000)
    expect(countFormed(stage)).toBe(5)
    expect(new Set(stage.actors.map(({ state }) => state.genesisId)).size).toBe(1)
  })
})
