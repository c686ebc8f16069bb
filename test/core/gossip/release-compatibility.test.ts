import { describe, expect, test } from 'vitest'
import { BASE_FORMAT_LEVEL, MAX_FORMAT_LEVEL, OLDEST_RELEASE } from '../../../src/core/base/levels.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, planIn, runCommand, statusIn } from '../harness.ts'

/** Makes one of three servers appear to the others to support this format level. */
async function withServerAtLevel(release: number, version: string) {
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
      const { world, one, others } = await withServerAtLevel(
        MAX_FORMAT_LEVEL + step,
        `${OLDEST_RELEASE}+1a2b3c4d`,
      )
      const [a, b] = atLeast(2, others)
      world.switchOff(a)
      world.until(() => b.state.replication.role === 'leader' || one.state.replication.role === 'leader')
      expect(statusIn(world, b).problems.map(({ code }) => code)).not.toContain('release.too-old')
    },
  )

  test.each([
    [
      'its format level is below the oldest supported one',
      BASE_FORMAT_LEVEL - 1,
      'test',
      'release.too-old',
      'on host-',
    ],
    ['it runs 0.9.0, which has the same format level', 19, '0.9.0+d6812c60', 'release.too-old', 'on host-'],
    [
      'its format level is two higher than that of the other servers',
      MAX_FORMAT_LEVEL + 2,
      'test',
      'release.too-new',
      'here',
    ],
  ])('does not count towards the quorum if %s', async (_, level, version, code, where) => {
    const { world, one, others } = await withServerAtLevel(level, version)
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

test('neither `node approve` nor `node replace` admits a machine with 0.9.0', async () => {
  const world = await formed({ count: 4, expect: 3, off: (i) => i === 3, cluster: { admission: 'approve' } })
  const [leader, newcomer] = [leaderOf(world), world.actor(3)]
  world.switchOn(newcomer)
  world.pass(30_000)
  Object.assign(defined(leader.state.gossip.records.get(newcomer.id)).signed.record, { version: '0.9.0' })
  world.drop = (_from, _to, { kind }) => kind === 'records'

  const old = defined(world.actors.find((actor) => actor !== leader)).id
  const refusal = { ok: false, hint: expect.stringContaining('update muster on host-3 to 0.10.0') }
  expect(runCommand(world, leader, { verb: 'approve', node: newcomer.id, as: 'server' })).toMatchObject(
    refusal,
  )
  expect(runCommand(world, leader, { verb: 'replace', old, new: newcomer.id })).toMatchObject(refusal)
})
