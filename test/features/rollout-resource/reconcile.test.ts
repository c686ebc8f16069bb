import { describe, expect, it } from 'vitest'
import type { HistoryEntry, StatusRollout } from '../../../src/core/status/status.ts'
import {
  formatCommandIssuer,
  type ReconcileStep,
  type RolloutClusterState,
  reconcileRollout,
  type StepOutcomes,
} from '../../../src/features/rollout-resource/reconcile.ts'
import type { RolloutResource, RolloutStatus } from '../../../src/features/rollout-resource/resource.ts'

const DIGEST = 'a'.repeat(64)
const IMAGE = `https://files.example/os-v2.img@sha256:${DIGEST}`
const NOTHING: StepOutcomes = { image: null, answer: null }

const node = (name: string, state: StatusRollout['nodes'][number]['state'], detail: string | null = null) =>
  ({ name, role: 'server', state, detail }) as const

const rolloutOf = (number: number, more: Partial<StatusRollout> = {}): StatusRollout => ({
  kind: 'os',
  number,
  state: 'running',
  reason: null,
  target: 'the image v2',
  isBack: false,
  nodes: [node('rack-1', 'done'), node('rack-2', 'waiting', 'has the image: it is next')],
  ...more,
})

/** A cluster with one Rollout resource, whose spec the test changes. */
class Fixture {
  resource: RolloutResource
  seen: RolloutClusterState = {
    index: 40,
    takesSnapshot: false,
    rollout: null,
    history: [],
    at: '2026-12-18T00:00:00Z',
  }
  known: StepOutcomes = NOTHING

  constructor(spec: object = {}) {
    const metadata = { name: 'os', uid: 'u-1', generation: 1, resourceVersion: '1' }
    this.resource = { metadata, spec: { images: [IMAGE], ...spec }, status: {} }
  }

  /** Reconciles once, and writes the status. */
  step(): ReconcileStep {
    const step = reconcileRollout(this.resource, this.seen, this.known)
    this.resource = { ...this.resource, status: step.status }
    return step
  }

  /** Reconciles until there is a command to send or nothing changes. */
  settle(): ReconcileStep {
    for (;;) {
      const before = JSON.stringify(this.resource.status)
      const step = this.step()
      if (step.next !== null || JSON.stringify(step.status) === before) return step
    }
  }

  change(spec: object): void {
    const { metadata, spec: old } = this.resource
    const generation = metadata.generation + 1
    this.resource = {
      ...this.resource,
      metadata: { ...metadata, generation },
      spec: { ...Object(old), ...spec },
    }
    this.known = NOTHING
  }

  observe(rollout: StatusRollout | null, ...history: HistoryEntry[]): void {
    this.seen = { ...this.seen, index: this.seen.index + 1, rollout, history }
  }

  /** Simulates that the current generation's command produced this rollout. */
  applied(rollout: StatusRollout): void {
    this.known = { ...this.known, answer: { ok: true, message: 'done', hint: null, later: false } }
    this.observe(rollout)
  }

  get status(): RolloutStatus {
    return this.resource.status
  }
}

/** Returns a resource whose first rollout, number 4, is running. */
function runningRollout(spec: object = {}): Fixture {
  const world = new Fixture(spec)
  world.settle()
  world.applied(rolloutOf(4))
  world.settle()
  return world
}

const historyEntryOf = (world: Fixture, index: number): HistoryEntry => ({
  index,
  term: 1,
  at: null,
  cause: 'upgrade-begun',
  node: null,
  text: '',
  by: { who: formatCommandIssuer(world.resource), where: 'rack-1', why: null },
})

describe('the Rollout controller, given a new Rollout resource,', () => {
  it('requests an upgrade with the settings in the spec and an idempotency key', () => {
    const world = new Fixture({ version: 'v2', canary: 1, healthDeadline: '90s', why: 'a new kernel' })
    expect(world.step()).toMatchObject({
      status: { phase: 'Pending', order: { generation: 1, index: 40 } },
      next: null,
    })
    world.observe(null)
    const image = { digest: DIGEST, arch: null, size: null, source: 'https://files.example/os-v2.img' }
    expect(world.step().next).toMatchObject({
      kind: 'order',
      once: { name: 'u-1 1', index: 40 },
      why: 'a new kernel',
      command: {
        verb: 'upgrade',
        target: { version: 'v2', images: [image] },
        policy: { canary: 1, maxUnavailable: 1, healthDeadlineMs: 90_000, acceptDowntime: false },
      },
    })
  })

  it.each([true, false])(
    'lets the cluster decide on the snapshot, also if a stored spec still has that field (%s)',
    (takesSnapshot) => {
      const world = new Fixture({ snapshot: !takesSnapshot })
      world.seen = { ...world.seen, takesSnapshot }
      expect(world.settle().next).toMatchObject({ command: { policy: { snapshot: takesSnapshot } } })
    },
  )

  it('does not request the upgrade again if a previous leader has already started it', () => {
    const world = new Fixture()
    world.step()
    world.observe(rolloutOf(4), historyEntryOf(world, 41))
    expect(world.settle()).toMatchObject({
      status: { observedGeneration: 1, rollout: 4, phase: 'Running' },
      next: null,
    })
  })

  it('starts the upgrade even if the cluster history records an upgrade by an earlier resource of the same name', () => {
    const world = new Fixture()
    world.observe(null, historyEntryOf(world, 12))
    expect(world.settle().next?.kind).toBe('order')
  })

  it('converts a docker:// image in spec.images into an OS image before it starts the upgrade', () => {
    const world = new Fixture({ images: ['docker://registry.example/os:v2'], architectures: ['arm64'] })
    const { next, status } = world.settle()
    expect(next).toEqual({
      kind: 'image',
      desiredImage: { source: 'docker://registry.example/os:v2', architectures: ['arm64'], signature: null },
    })
    expect(status.order).toBeUndefined()
    const images = [{ digest: DIGEST, arch: 'arm64', size: 7, source: null, signature: null }]
    world.known = { ...NOTHING, image: { ok: true, version: 'os:v2', images } }
    expect(world.settle().next).toMatchObject({ command: { target: { version: 'os:v2', images } } })
    world.known = { ...NOTHING, image: { ok: false, message: 'no such tag', hint: 'look' } }
    expect(world.settle().status).toMatchObject({
      phase: 'Refused',
      message: expect.stringContaining('no such tag'),
    })
  })

  it('converts a container image that has failed before only after `resume` is raised', () => {
    const world = new Fixture({ images: ['docker://registry.example/os:v3'] })
    world.known = {
      ...NOTHING,
      image: { ok: false, message: 'it has failed', hint: 'add --retry', needsRetry: true },
    }
    expect(world.settle().status).toMatchObject({
      phase: 'Refused',
      message: expect.stringMatching(/not the cause, raise `resume`$/),
    })
    world.change({ resume: 1 })
    expect(world.settle().next).toMatchObject({ kind: 'image', desiredImage: { retry: true } })
  })

  it('resolves a `ref:` entry in spec.images, which names an image for the OS’s own update tool, before it starts the upgrade', () => {
    const world = new Fixture({ images: ['ref:dup'] })
    const wanted = { source: 'ref:dup', architectures: [], signature: null }
    expect(world.settle().next).toEqual({ kind: 'image', desiredImage: wanted })
  })

  it('keeps the phase Pending while an earlier rollout is still changing a machine or Kubernetes settings', () => {
    const world = new Fixture()
    world.observe(rolloutOf(3, { nodes: [node('rack-1', 'changing')] }))
    expect(world.settle()).toMatchObject({
      status: { phase: 'Pending', message: expect.stringContaining('rack-1') },
      next: null,
    })
    expect(world.status.order).toBeUndefined()
    world.observe(rolloutOf(3, { kind: 'distribution' }))
    expect(world.settle().status.message).toContain('Kubernetes rollout')
    world.observe(rolloutOf(3, { kind: 'distribution', state: 'done' }))
    expect(world.settle().next?.kind).toBe('order')
  })

  it('sets the phase Refused and does not retry if the upgrade request fails with a permanent error', () => {
    const world = new Fixture()
    world.settle()
    const answer = {
      ok: false,
      message: 'with 1 server there is no quorum',
      hint: 'add servers',
      later: false,
    }
    world.known = { ...NOTHING, answer }
    const { status, next } = world.settle()
    expect(next).toBeNull()
    expect(status).toMatchObject({
      phase: 'Refused',
      observedGeneration: 1,
      message: 'with 1 server there is no quorum: add servers',
      conditions: [
        { type: 'Ready', status: 'False' },
        { type: 'Stalled', status: 'True', reason: 'Refused' },
      ],
    })
    world.known = NOTHING
    expect(world.settle().next).toBeNull()
  })

  it('keeps the phase Pending and retries if the upgrade request fails with a temporary error', () => {
    const world = new Fixture()
    const first = world.settle().next
    world.known = { ...NOTHING, answer: { ok: false, message: 'no leader', hint: null, later: true } }
    world.observe(null)
    expect(world.settle()).toMatchObject({ status: { phase: 'Pending', message: 'no leader' }, next: first })
  })

  it.each([
    ['no images', { images: [] }, /images/],
    ['an image URL without a digest', { images: ['https://files.example/os.img'] }, /images/],
    ['a healthDeadline that is too short', { healthDeadline: '1s' }, /healthDeadline/],
    ['a zero-length maintenance window', { window: '02:00-02:00' }, /must not begin and end.*\n.*window/],
    ['more than one docker:// image', { images: ['docker://a/b', 'docker://a/c'] }, /must be the only one/],
    ['more signatures than images', { signatures: ['a', 'b'] }, /one signature per image/],
  ])('sets the phase Refused and explains why if the spec has %s', (_, spec, words) => {
    const { status, next } = new Fixture(spec).settle()
    expect(next).toBeNull()
    expect(status).toMatchObject({ phase: 'Refused', message: expect.stringMatching(words) })
  })

  it('does not start the upgrade until spec.state changes from Paused to Running', () => {
    const world = new Fixture({ state: 'Paused' })
    expect(world.settle()).toMatchObject({ status: { phase: 'Paused', observedGeneration: 1 }, next: null })
    world.change({ state: 'Running' })
    expect(world.settle().next).toMatchObject({ command: { verb: 'upgrade' } })
  })
})

describe('the Rollout controller, after starting an upgrade,', () => {
  it('writes the number of upgraded machines to the resource’s status, and lists unfinished machines first', () => {
    const { status } = runningRollout()
    expect(status).toMatchObject({ phase: 'Running', done: '1/2', rollout: 4, target: 'the image v2' })
    expect(status.nodes).toEqual([
      { name: 'rack-2', role: 'server', state: 'waiting', detail: 'has the image: it is next' },
      { name: 'rack-1', role: 'server', state: 'done' },
    ])
  })

  it('sets the Ready condition once every machine has been upgraded or skipped', () => {
    const world = runningRollout()
    const nodes = [node('rack-1', 'done'), node('rack-2', 'skipped', 'has no A/B slots')]
    world.observe(rolloutOf(4, { state: 'done', nodes }))
    const { status } = world.settle()
    expect(status).toMatchObject({ phase: 'Done', done: '1/1' })
    expect(status.nodes?.[0]).toMatchObject({ name: 'rack-2', state: 'skipped' })
    expect(status.conditions?.[0]).toMatchObject({ type: 'Ready', status: 'True' })
  })

  it('updates a status condition’s lastTransitionTime only when that condition changes', () => {
    const world = runningRollout()
    const since = (): (string | undefined)[] =>
      world.status.conditions?.map(({ lastTransitionTime }) => lastTransitionTime) ?? []
    const first = since()
    world.seen = { ...world.seen, at: '2026-12-18T01:00:00Z' }
    world.settle()
    expect(since()).toEqual(first)
    world.observe(rolloutOf(4, { state: 'done' }))
    world.settle()
    expect(since()).toEqual(['2026-12-18T01:00:00Z', first[1]])
    expect(world.status.conditions?.[0]).toMatchObject({ type: 'Ready', status: 'True', reason: 'Done' })
  })

  it.each([
    ['Paused', 'pause'],
    ['Aborted', 'abort'],
    ['RolledBack', 'rollback'],
  ])('reacts to `spec.state: %s` by running `rollout %s` exactly once', (state, to) => {
    const world = runningRollout()
    world.change({ state })
    expect(world.settle().next).toMatchObject({ command: { verb: 'rollout', to }, once: { name: 'u-1 2' } })
    world.applied(rolloutOf(to === 'rollback' ? 5 : 4, { state: to === 'pause' ? 'paused' : 'running' }))
    expect(world.settle()).toMatchObject({ status: { observedGeneration: 2 }, next: null })
  })

  it.each([
    ['Paused', 'pause'],
    ['Aborted', 'abort'],
    ['RolledBack', 'rollback'],
  ])(
    'reacts to `spec.state: %s` by running `rollout %s` only after a concurrent rollout of Kubernetes settings has ended',
    (state, to) => {
      const world = runningRollout()
      world.observe(rolloutOf(3, { kind: 'distribution' }))
      world.change({ state })
      expect(world.settle()).toMatchObject({
        status: { phase: 'Pending', message: expect.stringMatching(/^waiting for/), observedGeneration: 1 },
        next: null,
      })
      world.observe(rolloutOf(4))
      expect(world.settle().next).toMatchObject({ command: { verb: 'rollout', to } })
    },
  )

  it('writes the reason for a halt to the resource’s status, and resumes the rollout when spec.resume is incremented', () => {
    const world = runningRollout()
    world.observe(rolloutOf(4, { state: 'halted', reason: 'rack-2: died' }))
    expect(world.settle().status).toMatchObject({
      phase: 'Halted',
      message: expect.stringContaining('rack-2: died'),
      conditions: [{ status: 'False' }, { type: 'Stalled', status: 'True' }],
    })
    world.change({ resume: 1 })
    expect(world.settle().next).toMatchObject({ command: { verb: 'rollout', to: 'resume' } })
  })

  it('applies a change of spec.maxUnavailable and spec.window to the running rollout, but starts a new rollout if spec.images changes', () => {
    const world = runningRollout()
    world.change({ maxUnavailable: 3, window: '02:00-05:00' })
    const limits = {
      maxUnavailable: 3,
      window: '02:00-05:00',
      acceptDowntime: false,
      healthDeadlineMs: 600_000,
    }
    expect(world.settle().next).toMatchObject({ command: { verb: 'rollout', to: 'limit', limits } })
    world.applied(rolloutOf(4))
    expect(world.settle()).toMatchObject({ status: { observedGeneration: 2, phase: 'Running' }, next: null })
    world.change({ images: [`https://files.example/os-v3.img@sha256:${'b'.repeat(64)}`] })
    expect(world.settle().next).toMatchObject({ command: { verb: 'upgrade' }, once: { name: 'u-1 3' } })
  })

  it('marks the resource as Superseded and ignores changes to its spec.state if a different rollout starts', () => {
    const world = runningRollout()
    world.observe(rolloutOf(5))
    expect(world.settle().status).toMatchObject({ phase: 'Superseded', nodes: [] })
    for (const spec of [
      { state: 'Aborted' },
      { state: 'Running' },
      { why: 'a better text' },
      { resume: 1 },
    ]) {
      world.change(spec)
      expect(world.settle()).toMatchObject({ status: { phase: 'Superseded' }, next: null })
    }
    world.change({ images: [`https://files.example/os-v3.img@sha256:${'b'.repeat(64)}`] })
    expect(world.settle().next).toMatchObject({ command: { verb: 'upgrade' } })
  })

  it('sets the phase Refused but lets the running rollout continue if spec.images is changed to an invalid value', () => {
    const world = runningRollout()
    world.change({ images: ['nonsense'] })
    expect(world.settle().status).toMatchObject({ phase: 'Refused', rollout: 4, done: '1/2' })
    world.change({ images: [IMAGE] })
    expect(world.settle()).toMatchObject({ status: { phase: 'Running' }, next: null })
  })
})

describe('the Rollout controller', () => {
  const HALTED = { state: 'halted', reason: 'rack-2: died' } as const
  const CANARY = { state: 'paused', reason: 'rack-1 runs it: look at it' } as const

  /** Returns the command that this spec change produces. */
  const orderedBy = (world: Fixture, spec: object): unknown => {
    world.settle()
    world.change(spec)
    const { next } = world.settle()
    if (next?.kind !== 'order') return next
    return next.command.verb === 'rollout' ? next.command.to : next.command.verb
  }

  it.each([HALTED, CANARY])(
    'resumes a rollout in the state "$state" when spec.resume is incremented, but not when other fields change',
    (held) => {
      const world = runningRollout()
      world.observe(rolloutOf(4, held))
      expect(orderedBy(world, { why: 'a better text' })).toBeNull()
      expect(orderedBy(world, { window: '02:00-05:00' })).toBe('limit')
      world.applied(rolloutOf(4, held))
      expect(orderedBy(world, { resume: 1 })).toBe('resume')
      world.applied(rolloutOf(4))
      world.settle()
      world.observe(rolloutOf(4, held))
      expect(orderedBy(world, { why: 'the best text' })).toBeNull()
      expect(orderedBy(world, { resume: 0 })).toBeNull()
      expect(orderedBy(world, { resume: 1 })).toBe('resume')
    },
  )

  it('suggests `muster lock break` in the resource’s status if a requested rollback is waiting for a machine that is down', () => {
    const world = runningRollout()
    const nodes = [node('rack-2', 'changing', 'is down: it is rebooting, or does not come up')]
    world.observe(rolloutOf(4, { ...HALTED, nodes }))
    expect(orderedBy(world, { state: 'RolledBack' })).toBeNull()
    expect(world.settle().status.message).toMatch(/^waiting for rack-2 .*`muster lock break`$/)
  })

  it('resumes a paused rollout when spec.state changes from Paused to Running', () => {
    const world = runningRollout()
    expect(orderedBy(world, { state: 'Paused' })).toBe('pause')
    world.applied(rolloutOf(4, { state: 'paused' }))
    expect(world.settle().status.message).toContain('set `state: Running`')
    expect(orderedBy(world, { state: 'Running' })).toBe('resume')
  })

  it('does not resume a halted rollout if the user sets spec.state to Paused and back to Running without incrementing spec.resume', () => {
    const world = runningRollout()
    world.observe(rolloutOf(4, HALTED))
    expect(orderedBy(world, { state: 'Paused' })).toBeNull()
    expect(orderedBy(world, { state: 'Running' })).toBeNull()
    expect(orderedBy(world, { state: 'Paused', resume: 1 })).toBeNull()
    expect(orderedBy(world, { state: 'Running' })).toBe('resume')
  })

  it('restarts an upgrade that was aborted with the CLI only after the user sets spec.state to Aborted and back to Running', () => {
    const world = runningRollout()
    world.observe(rolloutOf(4, { state: 'aborted' }))
    expect(orderedBy(world, { why: 'a better text' })).toBeNull()
    expect(orderedBy(world, { state: 'Aborted' })).toBeNull()
    expect(orderedBy(world, { state: 'Running' })).toBe('upgrade')
  })

  it('resumes a halted rollback when spec.resume is incremented', () => {
    const world = runningRollout()
    expect(orderedBy(world, { state: 'RolledBack' })).toBe('rollback')
    world.applied(rolloutOf(5, { ...HALTED, isBack: true }))
    expect(orderedBy(world, { why: 'a better text' })).toBeNull()
    expect(orderedBy(world, { resume: 1 })).toBe('resume')
    world.applied(rolloutOf(5, { isBack: true }))
    expect(orderedBy(world, { state: 'Aborted' })).toBe('abort')
    world.applied(rolloutOf(5, { state: 'aborted', isBack: true }))
    expect(orderedBy(world, { state: 'RolledBack' })).toBe('rollback')
    world.applied(rolloutOf(6, { isBack: true }))
    expect(orderedBy(world, { state: 'Running' })).toBe('upgrade')
  })
})

it('the cluster history names a Rollout resource and its metadata.generation as the author of a command, shortened to 64 characters', () => {
  const { resource } = new Fixture()
  expect(formatCommandIssuer(resource)).toBe('Kubernetes, Rollout os (1)')
  const long = { ...resource, metadata: { ...resource.metadata, name: 'x'.repeat(253) } }
  expect(formatCommandIssuer(long)).toMatch(/^Kubernetes, Rollout x+ \(1\)$/)
  expect(formatCommandIssuer(long)).toHaveLength(64)
})
