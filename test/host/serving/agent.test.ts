/** Tests the serving checks and the drain of an agent, which depend on servers that may fail. */
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import type { SharedHandler } from '../../../src/host/net/rpc/call.ts'
import { unreachableError } from '../../../src/host/net/rpc/client.ts'
import type { ClusterCaller } from '../../../src/host/net/rpc/collect.ts'
import { PeerCallError } from '../../../src/host/net/rpc/protocol.ts'
import { queryVolumes } from '../../../src/host/observe/diagnostic-calls.ts'
import { queryDrainHolds } from '../../../src/host/serving/drain-holds.ts'
import type { NodeScan } from '../../../src/host/serving/node-scan.ts'
import { CHECK_NOW_CALL, startServing } from '../../../src/host/serving/serving.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { node, readyStatus } from '../api/fixtures.ts'
import { useFakeClock } from '../base/faults.ts'

type Server = 'answers' | 'hangs' | 'is down' | 'is too old'

/** An agent with these servers. `answered` lists the requests that a server has answered with `item`. */
function agentOf(servers: readonly Server[], item: unknown) {
  const answered: unknown[] = []
  const nodes = [node(0, { role: 'agent' }), ...servers.map((_, at) => node(at + 1))]
  const status = { ...readyStatus(), self: { ...readyStatus().self, role: 'agent' as const }, nodes }

  const ask: ClusterCaller['ask'] = async (id, _call, request) => {
    const server = servers[nodes.findIndex((each) => each.id === id) - 1]
    if (server === 'hangs') await new Promise(() => undefined)
    if (server === 'is down') throw unreachableError(String(id))
    if (server === 'is too old') throw new PeerCallError('MUSTER_E_OLDER', 'unknown call', 'update it')

    answered.push(request)
    return (async function* () {
      yield item
    })()
  }
  return { status: () => status, ask, answered }
}

describe('a draining machine', () => {
  const HOLD = { uid: 'till-1', app: 'shop/till', cause: 'last-replica' }

  it.each<[Server, Server, object]>([
    ['is down', 'answers', { state: 'known', value: [HOLD] }],
    ['hangs', 'answers', { state: 'known', value: [HOLD] }],
    ['is too old', 'answers', { state: 'known', value: [HOLD] }],
    ['is too old', 'is down', { state: 'unknown' }],
    ['hangs', 'hangs', { state: 'unknown' }],
  ])(
    'whose first server %s and whose second %s learns within 12 s that its holds are %j',
    async (first, second, holds) => {
      useFakeClock()
      const asking = queryDrainHolds(agentOf([first, second], HOLD), new AbortController().signal)
      await vi.advanceTimersByTimeAsync(12_000)
      expect(await asking).toMatchObject(holds)
    },
  )
})

describe('the list of volumes', () => {
  const VOLUME = { name: 'pvc-1', claim: 'shop/data', machine: 'rack-1', path: '/data', createdAt: 0 }

  it.each<[string, Server[], unknown]>([
    ['comes from the second server if the first hangs', ['hangs', 'answers'], [VOLUME]],
    ['is unknown if all servers hang', ['hangs', 'hangs', 'hangs'], null],
  ])('%s, before the client’s request times out', async (_, servers, volumes) => {
    useFakeClock()
    const asking = queryVolumes(agentOf(servers, VOLUME))
    await vi.advanceTimersByTimeAsync(8_000)
    expect(await asking).toEqual(volumes)
  })
})

describe('the serving checks of an agent', () => {
  const SURVEY: NodeScan = {
    skipAnnotation: '',
    testPod: { state: 'failing', reason: 'no runc' },
    service: null,
    dns: null,
    peers: [],
    entryPoint: null,
    volumes: [],
    pods: [],
  }

  function startAgent(servers: readonly Server[], directory = testDirectory()) {
    putFile(join(directory, 'agent/etc/containerd/config.toml'), 'sandbox_image = "pause"')
    const agent = agentOf(servers, SURVEY)
    useFakeClock()
    const serving = startServing({
      ...agent,
      stateDirectory: directory,
      dataDirectory: directory,
      settings: () => ({ ...CLUSTER, distribution: 'k3s', k3s: defaultKubernetesSettings() }),
      distribution: () => null,
      kubeconfig: () => Promise.reject(new Error('an agent has no kubeconfig')),
      uncordon: async () => undefined,
      withoutSecrets: (text) => text,
      report: () => undefined,
      log: () => undefined,
    })
    onTestFinished(async () => {
      serving.stop()
      await vi.advanceTimersByTimeAsync(0)
    })

    const handler = serving.peerCalls.find((each) => 'about' in each && each.about === CHECK_NOW_CALL.about)
    const checkNow = async () =>
      (handler as SharedHandler).run(
        { run: 'a' } as never,
        new AbortController().signal,
        node(1).id as NodeId,
      )
    return { answered: agent.answered, checkNow }
  }

  it.each<[string, Server[], string]>([
    [
      'use the second server if the first is down',
      ['is down', 'answers'],
      'a new pod does not start: no runc',
    ],
    ['do not pass if no server answers', ['is down', 'is down'], 'no server has answered'],
  ])('%s', async (_, servers, reason) => {
    expect(await startAgent(servers).checkNow()).toEqual([{ failure: expect.stringContaining(reason) }])
  })

  it('delete their test pod a minute after the last request for a check', async () => {
    const { answered, checkNow } = startAgent(['answers'])
    await checkNow()
    await vi.advanceTimersByTimeAsync(59_000)
    expect(answered).toEqual([{ pod: { id: expect.any(String), image: 'pause' } }])
    await vi.advanceTimersByTimeAsync(1_000)
    expect(answered.at(-1)).toEqual({ pod: null })
  })

  it('delete the test pod that a power cut has left, as soon as a server answers', async () => {
    const directory = testDirectory()
    const baseline = { change: 'a', image: 'pause', outcomes: {}, workloads: [] }
    putFile(join(directory, 'serving-baseline.json'), JSON.stringify(baseline))
    const servers: Server[] = ['is down']
    const { answered } = startAgent(servers, directory)
    await vi.advanceTimersByTimeAsync(60_000)

    servers[0] = 'answers'
    await vi.advanceTimersByTimeAsync(15_000)
    await eventually(() => expect(answered).toEqual([{ pod: null }]))
  })
})
