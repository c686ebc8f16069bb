import { describe, expect, it } from 'vitest'
import type { HistoryEntry, StatusRollout } from '../../../src/core/status/status.ts'
import {
  orderedBy,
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
class Stage {
  resource: RolloutResource
  seen: RolloutClusterState = { index: 40, rollout: null, history: [], at: '2026-12-18T00:00:00Z' }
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

  see(rollout: StatusRollout | null, ...history: HistoryEntry[]): void {
    this.seen = { ...this.seen, index: this.seen.index + 1, rollout, history }
  }

  /** Simulates that the current generation's command produced this rollout. */
  obeyed(rollout: StatusRollout): void {
    this.known = { ...this.known, answer: { ok: true, message: 'done', hint: null, later: false } }
    this.see(rollout)
  }

  get status(): RolloutStatus {
    return this.resource.status
  }
}

/** Returns a resource whose first rollout, number 4, is running. */
function begun(spec: object = {}): Stage {
  const stage = new Stage(spec)
  stage.settle()
  stage.obeyed(rolloutOf(4))
  stage.settle()
  return stage
}

const lineOf = (stage: Stage, index: number): HistoryEntry => ({
  index,
  term: 1,
  at: null,
  cause: 'upgrade-begun',
  node: null,
  text: '',
  by: { who: orderedBy(stage.resource), where: 'rack-1', why: null },
})

describe('a new Rollout resource', () => {
  it('records the plan index first, and then requests the upgrade with its own idempotency key', () => {
    const stage = new Stage({ version: 'v2', canary: 1, healthDeadline: '90s', why: 'a new kernel' })
    expect(stage.step()).toMatchObject({
      status: { phase: 'Pending', order: { generation: 1, index: 40 } },
      next: null,
    })
    stage.see(null)
    const image = { digest: DIGEST, arch: null, size: null, source: 'https://files.example/os-v2.img' }
    expect(stage.step().next).toMatchObject({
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

  it('does not repeat a command that a previous leader already ran', () => {
    const stage = new Stage()
    stage.step()
    stage.see(rolloutOf(4), lineOf(stage, 41))
    expect(stage.settle()).toMatchObject({
      status: { observedGeneration: 1, rollout: 4, phase: 'Running' },
      next: null,
    })
  })

  it('starts its upgrade even if an older resource of the same name is in the history', () => {
    const stage = new Stage()
    stage.see(null, lineOf(stage, 12))
    expect(stage.settle().next?.kind).toBe('order')
  })

  it('with a container image first converts that image, once', () => {
    const stage = new Stage({ images: ['docker://registry.example/os:v2'], architectures: ['arm64'] })
    const { next, status } = stage.settle()
    expect(next).toEqual({
      kind: 'image',
      wanted: { source: 'docker://registry.example/os:v2', architectures: ['arm64'], signature: null },
    })
    expect(status.order).toBeUndefined()
    const images = [{ digest: DIGEST, arch: 'arm64', size: 7, source: null, signature: null }]
    stage.known = { ...NOTHING, image: { ok: true, version: 'os:v2', images } }
    expect(stage.settle().next).toMatchObject({ command: { target: { version: 'os:v2', images } } })
    stage.known = { ...NOTHING, image: { ok: false, message: 'no such tag', hint: 'look' } }
    expect(stage.settle().status).toMatchObject({
      phase: 'Refused',
      message: expect.stringContaining('no such tag'),
    })
  })

  it('with an OS-specific `ref:` image first resolves that reference', () => {
    const stage = new Stage({ images: ['ref:dup'] })
    const wanted = { source: 'ref:dup', architectures: [], signature: null }
    expect(stage.settle().next).toEqual({ kind: 'image', wanted })
  })

  it('waits for a machine that is mid-step, and for a Kubernetes rollout', () => {
    const stage = new Stage()
    stage.see(rolloutOf(3, { nodes: [node('rack-1', 'changing')] }))
    expect(stage.settle()).toMatchObject({
      status: { phase: 'Pending', message: expect.stringContaining('rack-1') },
      next: null,
    })
    expect(stage.status.order).toBeUndefined()
    stage.see(rolloutOf(3, { kind: 'distribution' }))
    expect(stage.settle().status.message).toContain('Kubernetes rollout')
    stage.see(rolloutOf(3, { kind: 'distribution', state: 'done' }))
    expect(stage.settle().next?.kind).toBe('order')
  })

  it('shows the reason for a permanent refusal, and does not retry', () => {
    const stage = new Stage()
    stage.settle()
    const answer = {
      ok: false,
      message: 'with 1 server there is no quorum',
      hint: 'add servers',
      later: false,
    }
    stage.known = { ...NOTHING, answer }
    const { status, next } = stage.settle()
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
    stage.known = NOTHING
    expect(stage.settle().next).toBeNull()
  })

  it('retries the same command after a temporary refusal', () => {
    const stage = new Stage()
    const first = stage.settle().next
    stage.known = { ...NOTHING, answer: { ok: false, message: 'no leader', hint: null, later: true } }
    stage.see(null)
    expect(stage.settle()).toMatchObject({ status: { phase: 'Pending', message: 'no leader' }, next: first })
  })

  it.each([
    ['no images', { images: [] }, /images/],
    ['an image URL without a digest', { images: ['https://files.example/os.img'] }, /images/],
    ['a one-second health deadline', { healthDeadline: '1s' }, /healthDeadline/],
    ['an empty maintenance window', { window: '02:00-02:00' }, /must not begin and end.*\n.*window/],
    ['two container images', { images: ['docker://a/b', 'docker://a/c'] }, /must be the only one/],
    ['more signatures than images', { signatures: ['a', 'b'] }, /one signature per image/],
  ])('with %s is refused with an explanation', (_, spec, words) => {
    const { status, next } = new Stage(spec).settle()
    expect(next).toBeNull()
    expect(status).toMatchObject({ phase: 'Refused', message: expect.stringMatching(words) })
  })

  it('in state Paused starts nothing until it is set to Running', () => {
    const stage = new Stage({ state: 'Paused' })
    expect(stage.settle()).toMatchObject({ status: { phase: 'Paused', observedGeneration: 1 }, next: null })
    stage.change({ state: 'Running' })
    expect(stage.settle().next).toMatchObject({ command: { verb: 'upgrade' } })
  })
})

describe('a running Rollout resource', () => {
  it('shows its progress, with unfinished nodes first', () => {
    const { status } = begun()
    expect(status).toMatchObject({ phase: 'Running', done: '1/2', rollout: 4, target: 'the image v2' })
    expect(status.nodes).toEqual([
      { name: 'rack-2', role: 'server', state: 'waiting', detail: 'has the image: it is next' },
      { name: 'rack-1', role: 'server', state: 'done' },
    ])
  })

  it('is Ready when all eligible nodes are upgraded, and lists skipped nodes', () => {
    const stage = begun()
    const nodes = [node('rack-1', 'done'), node('rack-2', 'skipped', 'has no A/B slots')]
    stage.see(rolloutOf(4, { state: 'done', nodes }))
    const { status } = stage.settle()
    expect(status).toMatchObject({ phase: 'Done', done: '1/1' })
    expect(status.nodes?.[0]).toMatchObject({ name: 'rack-2', state: 'skipped' })
    expect(status.conditions?.[0]).toMatchObject({ type: 'Ready', status: 'True' })
  })

  it('updates lastTransitionTime only when a condition changes', () => {
    const stage = begun()
    const since = (): (string | undefined)[] =>
      stage.status.conditions?.map(({ lastTransitionTime }) => lastTransitionTime) ?? []
    const first = since()
    stage.seen = { ...stage.seen, at: '2026-12-18T01:00:00Z' }
    stage.settle()
    expect(since()).toEqual(first)
    stage.see(rolloutOf(4, { state: 'done' }))
    stage.settle()
    expect(since()).toEqual(['2026-12-18T01:00:00Z', first[1]])
    expect(stage.status.conditions?.[0]).toMatchObject({ type: 'Ready', status: 'True', reason: 'Done' })
  })

  it.each([
    ['Paused', 'pause'],
    ['Aborted', 'abort'],
    ['RolledBack', 'rollback'],
  ])('that is set to %s sends the %s command once', (state, to) => {
    const stage = begun()
    stage.change({ state })
    expect(stage.settle().next).toMatchObject({ command: { verb: 'rollout', to }, once: { name: 'u-1 2' } })
    stage.obeyed(rolloutOf(to === 'rollback' ? 5 : 4, { state: to === 'pause' ? 'paused' : 'running' }))
    expect(stage.settle()).toMatchObject({ status: { observedGeneration: 2 }, next: null })
  })

  it.each([
    ['Paused', 'pause'],
    ['Aborted', 'abort'],
    ['RolledBack', 'rollback'],
  ])('that is set to %s during a Kubernetes rollout sends the %s command afterwards', (state, to) => {
    const stage = begun()
    stage.see(rolloutOf(3, { kind: 'distribution' }))
    stage.change({ state })
    expect(stage.settle()).toMatchObject({
      status: { phase: 'Pending', message: expect.stringMatching(/^waiting for/), observedGeneration: 1 },
      next: null,
    })
    stage.see(rolloutOf(4))
    expect(stage.settle().next).toMatchObject({ command: { verb: 'rollout', to } })
  })

  it('shows the reason for a halt, and resumes when `resume` is incremented', () => {
    const stage = begun()
    stage.see(rolloutOf(4, { state: 'halted', reason: 'rack-2: died' }))
    expect(stage.settle().status).toMatchObject({
      phase: 'Halted',
      message: expect.stringContaining('rack-2: died'),
      conditions: [{ status: 'False' }, { type: 'Stalled', status: 'True' }],
    })
    stage.change({ resume: 1 })
    expect(stage.settle().next).toMatchObject({ command: { verb: 'rollout', to: 'resume' } })
  })

  it('updates the rollout when its limits change, and starts a new one when its images change', () => {
    const stage = begun()
    stage.change({ maxUnavailable: 3, window: '02:00-05:00' })
    const limits = {
      maxUnavailable: 3,
      window: '02:00-05:00',
      acceptDowntime: false,
      healthDeadlineMs: 600_000,
    }
    expect(stage.settle().next).toMatchObject({ command: { verb: 'rollout', to: 'limit', limits } })
    stage.obeyed(rolloutOf(4))
    expect(stage.settle()).toMatchObject({ status: { observedGeneration: 2, phase: 'Running' }, next: null })
    stage.change({ images: [`https://files.example/os-v3.img@sha256:${'b'.repeat(64)}`] })
    expect(stage.settle().next).toMatchObject({ command: { verb: 'upgrade' }, once: { name: 'u-1 3' } })
  })

  it('becomes Superseded by a later rollout, and does not affect that rollout', () => {
    const stage = begun()
    stage.see(rolloutOf(5))
    expect(stage.settle().status).toMatchObject({ phase: 'Superseded', nodes: [] })
    for (const spec of [
      { state: 'Aborted' },
      { state: 'Running' },
      { why: 'a better text' },
      { resume: 1 },
    ]) {
      stage.change(spec)
      expect(stage.settle()).toMatchObject({ status: { phase: 'Superseded' }, next: null })
    }
    stage.change({ images: [`https://files.example/os-v3.img@sha256:${'b'.repeat(64)}`] })
    expect(stage.settle().next).toMatchObject({ command: { verb: 'upgrade' } })
  })

  it('reports an invalid spec change while its rollout continues', () => {
    const stage = begun()
    stage.change({ images: ['nonsense'] })
    expect(stage.settle().status).toMatchObject({ phase: 'Refused', rollout: 4, done: '1/2' })
    stage.change({ images: [IMAGE] })
    expect(stage.settle()).toMatchObject({ status: { phase: 'Running' }, next: null })
  })
})

describe('a halted or paused Rollout resource', () => {
  const HALTED = { state: 'halted', reason: 'rack-2: died' } as const
  const CANARY = { state: 'paused', reason: 'rack-1 runs it: look at it' } as const

  /** Returns the command that this spec change produces. */
  const orderedBy = (stage: Stage, spec: object): unknown => {
    stage.settle()
    stage.change(spec)
    const { next } = stage.settle()
    if (next?.kind !== 'order') return next
    return next.command.verb === 'rollout' ? next.command.to : next.command.verb
  }

  it.each([HALTED, CANARY])('resumes only when `resume` is incremented: $state', (held) => {
    const stage = begun()
    stage.see(rolloutOf(4, held))
    expect(orderedBy(stage, { why: 'a better text' })).toBeNull()
    expect(orderedBy(stage, { window: '02:00-05:00' })).toBe('limit')
    stage.obeyed(rolloutOf(4, held))
    expect(orderedBy(stage, { resume: 1 })).toBe('resume')
    stage.obeyed(rolloutOf(4))
    stage.settle()
    stage.see(rolloutOf(4, held))
    expect(orderedBy(stage, { why: 'the best text' })).toBeNull()
    expect(orderedBy(stage, { resume: 0 })).toBeNull()
    expect(orderedBy(stage, { resume: 1 })).toBe('resume')
  })

  it('suggests `muster lock break` if a machine that is down blocks the rollback', () => {
    const stage = begun()
    const nodes = [node('rack-2', 'changing', 'is down: it is rebooting, or does not come up')]
    stage.see(rolloutOf(4, { ...HALTED, nodes }))
    expect(orderedBy(stage, { state: 'RolledBack' })).toBeNull()
    expect(stage.settle().status.message).toMatch(/^waiting for rack-2 .*`muster lock break`$/)
  })

  it('that was paused by `state` resumes when that is set to Running', () => {
    const stage = begun()
    expect(orderedBy(stage, { state: 'Paused' })).toBe('pause')
    stage.obeyed(rolloutOf(4, { state: 'paused' }))
    expect(stage.settle().status.message).toContain('set `state: Running`')
    expect(orderedBy(stage, { state: 'Running' })).toBe('resume')
  })

  it('that failed is not resumed by toggling `state`, unless `resume` was incremented too', () => {
    const stage = begun()
    stage.see(rolloutOf(4, HALTED))
    expect(orderedBy(stage, { state: 'Paused' })).toBeNull()
    expect(orderedBy(stage, { state: 'Running' })).toBeNull()
    expect(orderedBy(stage, { state: 'Paused', resume: 1 })).toBeNull()
    expect(orderedBy(stage, { state: 'Running' })).toBe('resume')
  })

  it('restarts after an abort through its own spec, but not after an external abort', () => {
    const stage = begun()
    stage.see(rolloutOf(4, { state: 'aborted' }))
    expect(orderedBy(stage, { why: 'a better text' })).toBeNull()
    expect(orderedBy(stage, { state: 'Aborted' })).toBeNull()
    expect(orderedBy(stage, { state: 'Running' })).toBe('upgrade')
  })

  it('resumes a rollback when `resume` is incremented, and restarts it after an abort through its spec', () => {
    const stage = begun()
    expect(orderedBy(stage, { state: 'RolledBack' })).toBe('rollback')
    stage.obeyed(rolloutOf(5, { ...HALTED, isBack: true }))
    expect(orderedBy(stage, { why: 'a better text' })).toBeNull()
    expect(orderedBy(stage, { resume: 1 })).toBe('resume')
    stage.obeyed(rolloutOf(5, { isBack: true }))
    expect(orderedBy(stage, { state: 'Aborted' })).toBe('abort')
    stage.obeyed(rolloutOf(5, { state: 'aborted', isBack: true }))
    expect(orderedBy(stage, { state: 'RolledBack' })).toBe('rollback')
    stage.obeyed(rolloutOf(6, { isBack: true }))
    expect(orderedBy(stage, { state: 'Running' })).toBe('upgrade')
  })
})

it('the history names the Rollout resource and its generation, truncated to 64 characters', () => {
  const { resource } = new Stage()
  expect(orderedBy(resource)).toBe('Kubernetes, Rollout os (1)')
  const long = { ...resource, metadata: { ...resource.metadata, name: 'x'.repeat(253) } }
  expect(orderedBy(long)).toMatch(/^Kubernetes, Rollout x+ \(1\)$/)
  expect(orderedBy(long)).toHaveLength(64)
})
