import { describe, expect, test } from 'vitest'
import { LEVEL } from '../../../src/core/base/levels.ts'
import { type Actor, formed, leaderOf, planIn, statusIn } from '../harness.ts'

/** To all others, one of them is of that release. */
async function withOne(release: number) {
  const stage = await formed({ count: 3 })
  const one = stage.actors.find((actor) => actor !== leaderOf(stage))
  if (one === undefined) throw new Error('nobody follows')
  const others = stage.actors.filter((actor) => actor !== one)
  const age = (of: Actor, by: Actor): void => {
    const known = by.state.gossip.records.get(of.id)
    if (known !== undefined) known.signed.record.rules = release
  }
  for (const other of others) age(one, other)
  // It would sign anew, with its true release.
  stage.drop = (_from, _to, { kind }) => kind === 'records'
  return { stage, one, others }
}

describe('a server of', () => {
  test.each([0, 1])('this release %i is one of three, whose votes count', async (step) => {
    const { stage, one, others } = await withOne(LEVEL + step)
    const [a, b] = others
    if (a === undefined || b === undefined) throw new Error('there are three')
    stage.switchOff(a)
    stage.until(() => b.state.replication.role === 'leader' || one.state.replication.role === 'leader')
    expect(statusIn(stage, b).problems.map(({ code }) => code)).not.toContain('release.too-old')
  })

  test.each([
    [-2, 'release.too-old', 'there'],
    [-1, 'release.below-level', 'there'],
    [2, 'release.too-new', 'here'],
  ])('this release %i counts for nothing, and people are told', async (step, code, where) => {
    const { stage, one, others } = await withOne(LEVEL + step)
    const [a, b] = others
    if (a === undefined || b === undefined) throw new Error('there are three')
    expect(leaderOf(stage).id).not.toBe(one.id)
    expect(statusIn(stage, a).problems).toContainEqual(
      expect.objectContaining({ code, hint: expect.stringContaining(`update muster ${where}`) }),
    )
    // One of them alone has no majority, whatever that server votes.
    stage.switchOff(a)
    const { index } = planIn(b)
    stage.pass(60_000)
    expect(b.state.replication.role).not.toBe('leader')
    expect(planIn(b).index).toBe(index)
  })
})
