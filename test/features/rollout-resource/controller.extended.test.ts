/** Tests the controller and its Kubernetes client over real TLS. */

import { describe, expect, it, type TestContext } from 'vitest'
import * as z from 'zod'
import { until } from '../../../lab/machines/until.ts'
import type { Command, CommandAnswer } from '../../../src/core/plan/commands.ts'
import type { HistoryEntry, StatusDocument, StatusRollout } from '../../../src/core/status/status.ts'
import { startRolloutController } from '../../../src/features/rollout-resource/controller.ts'
import {
  type RolloutResource,
  rolloutResourceSchema,
} from '../../../src/features/rollout-resource/resource.ts'
import {
  CRD_REVISION_ANNOTATION,
  CRDS_PATH,
  ROLLOUT_CRD,
  ROLLOUTS_PATH,
} from '../../../src/features/rollout-resource/resource-definition.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { getLocalApiClient, parseKubeconfig } from '../../../src/host/distribution/control-plane.ts'
import { connectKubernetes } from '../../../src/host/distribution/kubernetes/api.ts'
import type { CommandIssuer } from '../../../src/host/state/core-driver.ts'
import { eventually } from '../../eventually.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { ApiServerFake } from './api-server.ts'

const IMAGE = `https://files.example/os-v2.img@sha256:${'a'.repeat(64)}`
const WAIT = { timeoutMs: 120_000, everyMs: 50 }

/** The replicated state that all servers share. */
class Cluster {
  readonly orders: { readonly command: Command; readonly by: CommandIssuer }[] = []
  readonly history: HistoryEntry[] = []
  rollout: StatusRollout | null = null
  failed: { digest: string; reason: string }[] = []
  index = 7
  leader = 'a'

  /** Runs each command once per idempotency key, as the real plan does. */
  order(command: Command, by: CommandIssuer): CommandAnswer {
    const isKnown = this.orders.some(({ by: { once } }) => JSON.stringify(once) === JSON.stringify(by.once))
    if (!isKnown) {
      this.index += 1
      this.orders.push({ command, by })
      const { who, why } = by
      const about = { index: this.index, term: 1, at: null, node: null, text: '', cause: command.verb }
      this.history.push({ ...about, by: { who, where: 'rack-1', why } })
      const nodes = [{ name: 'rack-1', role: 'server', state: 'waiting', detail: null }] as const
      const number = (this.rollout?.number ?? 0) + 1
      this.rollout = {
        kind: 'os',
        number,
        state: 'running',
        reason: null,
        target: 'v2',
        isBack: false,
        nodes,
      }
    }
    return { ok: true, message: 'done', hint: null, later: false }
  }
}

function serverOf(
  cluster: Cluster,
  api: ApiServerFake,
  id: string,
  { onTestFinished }: TestContext,
): string[] {
  const lines: string[] = []
  const status = (): StatusDocument => {
    const document = readyStatus()
    return {
      ...document,
      self: { ...document.self, id, stage: 'ready' },
      cluster: { ...document.cluster, leader: cluster.leader },
      distribution: { ...document.distribution, healthy: true },
      rollout: cluster.rollout,
    }
  }
  const rollouts = startRolloutController({
    distribution: () => ({ kind: 'k3s', index: cluster.index }),
    status,
    clock: SYSTEM_CLOCK,
    history: () => cluster.history,
    failedImages: async () => cluster.failed,
    kubeconfig: async () => api.kubeconfig(),
    submitCommand: async (command, by) => cluster.order(command, by),
    image: async () => ({ ok: false, message: 'no images here', hint: 'none' }),
    imageWarnings: async () => ['/data is not persistent'],
    log: (_, event, fields) => void lines.push(`${event} ${JSON.stringify(fields)}`),
  })
  onTestFinished(() => rollouts.stop())
  return lines
}

const bodyOf = (name: string, spec: object): object => ({
  apiVersion: 'cluster.muster/v1alpha1',
  kind: 'Rollout',
  metadata: { name },
  spec: { images: [IMAGE], ...spec },
})

async function create(api: ApiServerFake, name: string, spec: object = {}): Promise<void> {
  const isThere = async (): Promise<boolean> =>
    (await api.request('POST', ROLLOUTS_PATH, bodyOf(name, spec))).status === 201
  await until('the resource is accepted', isThere, WAIT)
}

async function untilPhase(api: ApiServerFake, name: string, phase: string): Promise<RolloutResource> {
  let last = ''
  const look = async (): Promise<RolloutResource | null> => {
    last = (await api.request('GET', `${ROLLOUTS_PATH}/${name}`)).text
    const resource = rolloutResourceSchema.parse(JSON.parse(last))
    const { metadata, status } = resource
    return status.phase === phase && status.observedGeneration === metadata.generation ? resource : null
  }
  return until(`${name} is ${phase}`, look, { ...WAIT, describe: () => last })
}

describe('the Rollout controller', () => {
  it('starts an upgrade although a settings rollout is deferred', async (test) => {
    await using api = await ApiServerFake.start()
    const cluster = new Cluster()
    const deferred = { number: 7, reason: null, target: null, isBack: false, isDeferred: true, nodes: [] }
    cluster.rollout = { ...deferred, kind: 'distribution', state: 'running' }
    serverOf(cluster, api, 'a', test)
    await create(api, 'os')
    await untilPhase(api, 'os', 'Running')
    expect(cluster.orders).toMatchObject([{ command: { verb: 'upgrade' } }])
  })

  it('installs the Rollout CRD, and starts only one upgrade for a Rollout resource even if the leader changes', async (test) => {
    await using api = await ApiServerFake.start()
    const cluster = new Cluster()
    const lines = serverOf(cluster, api, 'a', test)
    serverOf(cluster, api, 'b', test)
    await create(api, 'os', { why: 'a new kernel' })
    const { status, spec } = await untilPhase(api, 'os', 'Running')
    expect(status).toMatchObject({
      rollout: 1,
      done: '0/1',
      target: 'v2',
      warnings: ['/data is not persistent'],
    })
    expect(spec).toMatchObject({ healthDeadline: '10m', state: 'Running' })
    expect(cluster.orders).toMatchObject([
      { command: { verb: 'upgrade' }, by: { who: 'Kubernetes, Rollout os (1)', why: 'a new kernel' } },
    ])

    cluster.leader = 'b'
    api.store.compact()
    api.breakWatches()
    cluster.rollout = cluster.rollout && { ...cluster.rollout, state: 'halted', reason: 'rack-1: died' }
    expect((await untilPhase(api, 'os', 'Halted')).status.message).toContain('rack-1: died')
    expect(cluster.orders).toHaveLength(1)

    await api.request('PATCH', `${ROLLOUTS_PATH}/os`, { spec: { resume: 1 } })
    await until('the rollout is resumed', () => cluster.orders.length === 2, WAIT)
    expect(cluster.orders[1]).toMatchObject({
      command: { verb: 'rollout', to: 'resume' },
      by: { who: 'Kubernetes, Rollout os (2)' },
    })
    expect(lines.filter((line) => !line.startsWith('rollouts.ordered'))).toEqual([])
  })

  it.for([
    ['replaces the CRD of an older release', '0', ROLLOUT_CRD.metadata.annotations],
    ['keeps the CRD of a newer release', '9999', null],
  ] as const)('%s', async ([, revision, replaced], test) => {
    await using api = await ApiServerFake.start()
    const annotations = { [CRD_REVISION_ANNOTATION]: revision }
    await api.request('POST', CRDS_PATH, {
      ...ROLLOUT_CRD,
      metadata: { ...ROLLOUT_CRD.metadata, annotations },
    })

    serverOf(new Cluster(), api, 'a', test)
    await create(api, 'os')
    await untilPhase(api, 'os', 'Running')
    const { text } = await api.request('GET', `${CRDS_PATH}/${ROLLOUT_CRD.metadata.name}`)
    expect(JSON.parse(text).metadata.annotations).toEqual(replaced ?? annotations)
  })

  it('starts no upgrade for a Rollout that is deleted before its status is written, and handles the next one', async (test) => {
    await using api = await ApiServerFake.start()
    const deleted = Promise.withResolvers<unknown>()
    api.beforeRequest = async (method, path) => {
      if (method !== 'PUT' || path !== `${ROLLOUTS_PATH}/mistake/status`) return
      deleted.resolve(await api.request('DELETE', `${ROLLOUTS_PATH}/mistake`))
    }
    const cluster = new Cluster()
    serverOf(cluster, api, 'a', test)
    await create(api, 'mistake')
    await deleted.promise

    await create(api, 'os')
    await untilPhase(api, 'os', 'Running')
    expect(cluster.orders).toMatchObject([{ by: { who: 'Kubernetes, Rollout os (1)' } }])
  })

  it('refuses an OS image that has already failed in this cluster, until spec.resume is incremented', async (test) => {
    await using api = await ApiServerFake.start()
    const cluster = new Cluster()
    cluster.failed = [{ digest: 'a'.repeat(64), reason: 'rack-1: died' }]
    serverOf(cluster, api, 'a', test)
    await create(api, 'os')
    expect((await untilPhase(api, 'os', 'Refused')).status.message).toMatch(/rack-1: died.*raise `resume`/)
    expect(cluster.orders).toEqual([])
    await api.request('PATCH', `${ROLLOUTS_PATH}/os`, { spec: { resume: 1 } })
    await untilPhase(api, 'os', 'Running')
  })
})

describe('muster’s watch on Kubernetes objects', () => {
  async function listed(server: ApiServerFake, { onTestFinished }: TestContext) {
    const { server: url, credentials } = parseKubeconfig(server.kubeconfig())
    const api = connectKubernetes(url, credentials)
    onTestFinished(api.close)
    await api.request('POST', CRDS_PATH, ROLLOUT_CRD)
    const version: string = JSON.parse(await eventually(() => api.request('GET', ROLLOUTS_PATH))).metadata
      .resourceVersion
    await create(server, 'os')
    const leaving = new AbortController()
    return { leaving, watch: (path = ROLLOUTS_PATH) => api.watch(path, version, leaving.signal) }
  }
  const event = (type: string) => ({ value: { type, object: { metadata: { name: 'os' } } } })

  it('yields an event for each object that is added, modified or deleted after the initial list request, until the caller aborts the watch', async (test) => {
    await using server = await ApiServerFake.start()
    const { watch, leaving } = await listed(server, test)
    const events = watch()
    expect(await events.next()).toMatchObject(event('ADDED'))
    await server.request('PATCH', `${ROLLOUTS_PATH}/os`, { spec: { resume: 1 } })
    expect(await events.next()).toMatchObject(event('MODIFIED'))
    await server.request('DELETE', `${ROLLOUTS_PATH}/os`)
    expect(await events.next()).toMatchObject(event('DELETED'))
    const last = events.next()
    leaving.abort()
    expect(await last).toMatchObject({ done: true })
    expect(await Array.fromAsync(watch())).toEqual([])
  })

  it('returns a cached object list until an object changes or the watch connection breaks', async (test) => {
    await using server = await ApiServerFake.start()
    await listed(server, test)
    const item = z.unknown()
    const list = async () =>
      (await getLocalApiClient({ kubeconfig: async () => server.kubeconfig() })).watchedList(
        ROLLOUTS_PATH,
        item,
      )
    expect(await list()).toBe(await list())
    await create(server, 'second')
    await expect.poll(list).toHaveLength(2)
    const kept = await list()
    await expect
      .poll(() => {
        server.breakWatches()
        return list()
      })
      .not.toBe(kept)
  })

  it('ends without an error if the connection breaks, the API server rejects the request, or the resourceVersion is too old', async (test) => {
    await using server = await ApiServerFake.start()
    const { watch } = await listed(server, test)
    const events = watch()
    expect(await events.next()).toMatchObject(event('ADDED'))
    server.breakWatches()
    expect(await events.next()).toMatchObject({ done: true })
    expect(await Array.fromAsync(watch('/apis/none/v1/things'))).toEqual([])
    server.store.compact()
    expect(await Array.fromAsync(watch())).toEqual([])
  })
})

describe('the tests’ fake Kubernetes API server', () => {
  it('rejects Rollout resources that violate the CRD’s schema', async (test) => {
    await using api = await ApiServerFake.start()
    const cluster = new Cluster()
    serverOf(cluster, api, 'a', test)
    await create(api, 'os', { state: 'Paused' })
    const { metadata } = await untilPhase(api, 'os', 'Paused')
    expect(metadata.generation).toBe(1)
    expect(cluster.orders).toEqual([])
    const path = `${ROLLOUTS_PATH}/os`
    const wrong = await api.request('POST', ROLLOUTS_PATH, bodyOf('wrong', { canary: -1 }))
    expect(wrong).toMatchObject({ status: 422, text: expect.stringContaining('spec.canary') })
    const strict = `${ROLLOUTS_PATH}?fieldValidation=Strict`
    const mistyped = await api.request('POST', strict, bodyOf('mistyped', { canaries: 1 }))
    expect(mistyped).toMatchObject({ status: 400, text: expect.stringContaining('canaries') })
    const stale = { metadata: { resourceVersion: '1' }, spec: { canary: 2 } }
    expect((await api.request('PATCH', path, stale)).status).toBe(409)
    // A patch of the main resource must not change the status subresource.
    const both = await api.request('PATCH', path, { spec: { canary: 2 }, status: { phase: 'Done' } })
    const changed = rolloutResourceSchema.parse(JSON.parse(both.text))
    expect(changed.metadata.generation).toBe(2)
    expect(changed.status.phase).not.toBe('Done')
  })
})
