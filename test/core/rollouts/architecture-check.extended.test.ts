import { describe, expect, test } from 'vitest'
import { CURRENT_CORE, coreOf } from '../../../sim/engine/releases.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { DEFAULT_ROLLOUT_POLICY, type OsRelease } from '../../../src/core/plan/os.ts'
import { leaderOf, planIn, runCommand, type TestWorld, type WorldOptions } from '../harness.ts'
import { reconcile, running } from '../k3s-harness.ts'
import { slotCluster } from '../os-harness.ts'

/** Three amd64 servers and the arm64 agent host-3. */
const MIXED: WorldOptions = {
  count: 4,
  architecture: (index) => (index === 3 ? 'arm64' : 'amd64'),
  claim: (index) => (index === 3 ? { serverPreference: 'never' } : {}),
}

const binaries = (...architectures: readonly ('amd64' | 'arm64')[]): Partial<KubernetesSettings> => ({
  version: 'v1.30.1+k3s1',
  artefacts: architectures.map((arch) => ({ arch, url: null, sha256: 'ab'.repeat(32) })),
})

function change(world: TestWorld, k3s: Partial<KubernetesSettings>) {
  world.pass(10_000)
  const settings = { k3s: { ...defaultKubernetesSettings(), ...k3s } }
  return runCommand(world, leaderOf(world), { verb: 'config', settings, acceptDowntime: false })
}

describe('a change of the k3s binary', () => {
  test('is refused until it has a binary for every member’s architecture', async () => {
    const world = await running(MIXED)
    expect(change(world, binaries('amd64'))).toMatchObject({
      ok: false,
      message: 'this change has no k3s binary for arm64 (host-3)',
      hint: expect.stringContaining('`muster k3s upgrade ./k3s ./k3s-arm64`'),
    })
    expect(planIn(leaderOf(world)).plan.rollout).toBeNull()
    expect(change(world, binaries('amd64', 'arm64'))).toMatchObject({ ok: true })
  })

  test('is refused for an agent with the previous release, whose Node gives its architecture', async () => {
    const world = await running({ ...MIXED, core: (i) => (i === 3 ? coreOf('previous') : CURRENT_CORE) })
    reconcile(world, () => ({
      nodes: [{ name: 'host-3', ready: true, version: null, architecture: 'arm64' }],
    }))
    expect(change(world, binaries('amd64')).message).toContain('arm64 (host-3)')
  })

  test('is not required for other changes if a member already lacks its binary', async () => {
    const world = await running(MIXED, binaries('amd64'))
    expect(change(world, { ...binaries('amd64'), registry: true })).toMatchObject({ ok: true })
  })
})

describe('an OS upgrade of machines with two architectures', () => {
  type Image = OsRelease['images'][number]
  const file = (arch: string | null): Image => ({
    digest: `${arch}`,
    arch,
    size: 1,
    source: null,
    signature: null,
  })

  test.each<[string, Image[], string | null]>([
    ['an image for only one', [file('amd64')], 'no image for arm64 (host-3)'],
    ['one unlabelled file', [file(null)], 'a single image for amd64'],
    ['one URL', [{ ...file(null), size: null, source: 'https://example.org/os.img' }], 'a single image'],
    ['an image for each', [file('amd64'), file('arm64')], null],
    ['a labelled and an unlabelled file', [file('arm64'), file(null)], null],
    ['a reference that each machine resolves', [{ ...file(null), size: null, source: 'ref:os/2' }], null],
  ])('is checked before it starts, given %s', async (_, images, refusal) => {
    const world = await slotCluster(MIXED)
    world.pass(10_000)
    const command = {
      verb: 'upgrade',
      target: { version: '2', images },
      policy: DEFAULT_ROLLOUT_POLICY,
    } as const
    expect(runCommand(world, leaderOf(world), command)).toMatchObject(
      refusal === null ? { ok: true } : { ok: false, message: expect.stringContaining(refusal) },
    )
  })
})
