/** Revokes machines that were servers, and may therefore know the bucket's key. */
import { expect, test } from 'vitest'
import { memberOf } from '../../../src/core/plan/plan.ts'
import { sealedContext } from '../../../src/core/plan/sealed-settings.ts'
import { ClusterBucket } from '../../../src/features/backups/cluster-bucket.ts'
import { remindOnRevoke } from '../../../src/features/sealed-settings/revocation.ts'
import type { FeatureContext } from '../../../src/host/daemon/feature.ts'
import { proposed, recover, settled, survey } from '../../core/generations/lost-quorum.ts'
import { type Actor, followersOf, leaderOf, planIn, runCommand, type TestWorld } from '../../core/harness.ts'

const planOf = (world: TestWorld) => planIn(leaderOf(world)).plan

function bucketOf(world: TestWorld): ClusterBucket {
  const { id: self, keys } = leaderOf(world)
  const context = {
    self,
    crypto: keys.crypto,
    driver: { plan: () => planOf(world) },
    config: { backups: { s3: null } },
  }
  return new ClusterBucket(context as unknown as FeatureContext)
}

async function withBucket(): Promise<TestWorld> {
  const world = await settled({
    count: 4,
    expect: 3,
    off: (i) => i === 3,
    cluster: { distribution: 'none', k3s: null },
  })
  const change = bucketOf(world).setting.changeTo({
    url: 'https://s3.example/backups',
    region: 'eu',
    keys: { id: 'id', secret: 'current-secret', sessionToken: null },
  })
  expect(runCommand(world, leaderOf(world), { verb: 'sealed-setting', ...change }).ok).toBe(true)
  world.pass(5_000)
  return world
}

async function revoke(world: TestWorld, { id }: Actor): Promise<string> {
  const send = remindOnRevoke(bucketOf(world).revocationReminder)
  const answer = await send({ verb: 'revoke', node: id }, async (command) =>
    runCommand(world, leaderOf(world), command),
  )
  expect(answer.ok).toBe(true)
  return answer.message
}

/** Tries every copy in a machine's state file, including those in the proofs of recoveries. */
const bucketsOn = ({ disk, keys }: Actor): string[] =>
  [disk?.certified, disk?.voting.accepted, ...(disk?.eras ?? []).map(({ start }) => start.base)]
    .flatMap((entry) => entry?.plan.secrets ?? [])
    .flatMap(({ copies }) => copies?.bucket ?? [])
    .flatMap(({ id, sealed }) => keys.crypto.open(sealedContext('bucket', id), sealed) ?? [])
    .map((bytes) => Buffer.from(bytes).toString())

test.each([
  ['a server', false],
  ['a demoted server', true],
])('revoking a machine that has known the current key gives a reminder (%s)', async (_, isDemoted) => {
  const world = await withBucket()
  const [server = expect.fail()] = followersOf(world)
  if (isDemoted) expect(runCommand(world, leaderOf(world), { verb: 'demote', node: server.id }).ok).toBe(true)
  world.pass(20_000)
  expect(await revoke(world, server)).toContain('muster snapshot bucket set')
})

test('revoking an agent whose state file still yields the current key gives a reminder', async () => {
  const world = await withBucket()
  const [survivor, fresh] = [world.actor(0), world.actor(3)]
  for (const lost of world.actors.slice(1, 3)) world.switchOff(lost)
  world.pass(10_000)
  expect(recover(world, survivor, proposed(survey(world, survivor)).id)).toBe(true)
  world.switchOn(fresh)
  for (const command of [
    { verb: 'promote', node: fresh.id },
    { verb: 'demote', node: survivor.id },
  ] as const) {
    world.pass(30_000)
    expect(runCommand(world, survivor, command)).toMatchObject({ ok: true })
  }
  world.pass(30_000)
  expect(memberOf(planIn(survivor).plan, survivor.id)?.role).toBe('agent')
  expect(bucketsOn(survivor).join()).toContain('current-secret')
  expect(await revoke(world, survivor)).toContain('muster snapshot bucket set')
})
