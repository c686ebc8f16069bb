import { describe, expect, test } from 'vitest'
import { BASE_FORMAT_LEVEL, MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, planIn, statusIn } from '../harness.ts'

/** Makes one of three servers appear to the others to support this format level. */
async function withServerAtLevel(release: number, version = 'test') {
  const world = await formed({ count: 3 })
  const one = defined(world.actors.find((actor) => actor !== leaderOf(world)))
  const others = world.actors.filter((actor) => actor !== one)
  const overrideLevel = (of: Actor, by: Actor): void => {
    const known = by.state.gossip.records.get(of.id)
    if (known !== undefined) Object.assign(known.signed.record, { rules: release, version })
  }
  for (const other of others) overrideLevel(one, other)
  // Otherwise the server would publish a new record with its real level.
  world.drop = (_from, _to, { kind }) => kind === 'records'
  return { world, one, others }
}

describe('in a cluster with mixed muster releases, a server', () => {
  test.each([
    ['the same as', 0],
    ['one higher than', 1],
  ])(
    'counts towards the quorum if its format level is %s that of the other servers',
    async (_level, step) => {
      const { world, one, others } = await withServerAtLevel(MAX_FORMAT_LEVEL + step)
      const [a, b] = atLeast(2, others)
      world.switchOff(a)
      world.until(() => b.state.replication.role === 'leader' || one.state.replication.role === 'leader')
      expect(statusIn(world, b).problems.map(({ code }) => code)).not.toContain('release.too-old')
    },
  )

  test('with 0.9.0 counts towards the quorum although it advertises a lower level for an older member', async () => {
    const { world, one, others } = await withServerAtLevel(16, '0.9.0+d6812c60')
    const [a, b] = atLeast(2, others)
    expect(statusIn(world, a).problems.map(({ code }) => code)).not.toContain('release.too-old')
    expect(statusIn(world, a).nodes.find(({ id }) => id === one.id)?.level).toBe(BASE_FORMAT_LEVEL)
    world.switchOff(a)
    world.until(() => b.state.replication.role === 'leader' || one.state.replication.role === 'leader')
  })

  test.each([
    ['below the oldest supported one', BASE_FORMAT_LEVEL - 1, 'release.too-old', 'on host-'],
    ['two higher than that of the other servers', MAX_FORMAT_LEVEL + 2, 'release.too-new', 'here'],
  ])('does not count towards the quorum if its format level is %s', async (_, level, code, where) => {
    const { world, one, others } = await withServerAtLevel(level)
    const [a, b] = atLeast(2, others)
    expect(leaderOf(world).id).not.toBe(one.id)
    expect(statusIn(world, a).problems).toContainEqual(
      expect.objectContaining({ code, hint: expect.stringContaining(`update muster ${where}`) }),
    )
    // The remaining compatible server has no majority, however the incompatible server votes.
    world.switchOff(a)
    const { index } = planIn(b)
    world.pass(60_000)
    expect(b.state.replication.role).not.toBe('leader')
    expect(planIn(b).index).toBe(index)
  })
})
