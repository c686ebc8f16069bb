import { describe, expect, test } from 'vitest'
import { millis, type NodeId } from '../../../src/core/base/ids.ts'
import { KUBELET_PROBE_INTERVAL_MS, KUBELET_PROBE_TIMEOUT_MS } from '../../../src/core/base/timing.ts'
import { handleProbe, handleProbeResult } from '../../../src/core/failover/witness.ts'
import type { NodeState } from '../../../src/core/state.ts'
import { agent, agents, alone, leader, second, third } from './harness.ts'

const loseMesh = (state: NodeState): void => {
  state.mesh = { ...state.mesh, up: false }
}

function requestProbe({
  who = second,
  from = leader.id,
  nodes = [agent.id],
  before = (_: NodeState): void => undefined,
}) {
  const node = alone(who)
  before(node.state)
  const { now: at } = node.step(1)
  handleProbe(node.step(), from, { kind: 'probe', run: leader.state.session, asked: at, nodes })
  return {
    ...node,
    at,
    knocked: (tookMs = KUBELET_PROBE_TIMEOUT_MS, begunAt = at) =>
      handleProbeResult(node.step(tookMs), { kind: 'probed', at: begunAt, unanswered: nodes }),
    answers: () =>
      node.sentTo(from).flatMap((each) => (each.kind === 'probe.answer' ? [each.unreachable] : [])),
  }
}

test('a server that is asked to probe a machine reports it as unreachable only if neither its muster daemon nor its kubelet responds', () => {
  const nodes = [agent.id, agents[1].id]
  const node = requestProbe({ nodes })
  expect(node.effects).toMatchObject([
    ...nodes.map((to) => ({ to })),
    { machines: nodes.map((id) => ({ id })) },
  ])
  node.state.lastSeen.set(agents[1].id, node.step(10).now)
  node.knocked()
  expect(node.answers()).toEqual([[agent.id]])
})

test.each([
  ['the node to probe is the machine itself', { nodes: [second.id] }],
  ['the request does not come from the leader', { from: third.id }],
  ['the machine is an agent', { who: agents[1] }],
  ['the machine’s own mesh interface is down', { before: loseMesh }],
])('a machine declines to probe a possibly failed node if %s', (_, how) => {
  const node = requestProbe(how)
  node.knocked()
  expect(node.answers()).toEqual([null])
})

describe('a request to probe an unreachable peer', () => {
  test('is ignored if the sender or the receiver is not a cluster member', () => {
    const before = (state: NodeState): void => {
      state.durable = { ...state.durable, certified: null }
    }
    expect([
      ...requestProbe({ from: 'stranger' as NodeId }).effects,
      ...requestProbe({ before }).effects,
    ]).toEqual([])
  })

  test('gets no reply if, during the probe, the receiver’s mesh goes down, its process freezes or a newer request arrives', () => {
    const [meshless, frozen, superseded] = [requestProbe({}), requestProbe({}), requestProbe({})]
    loseMesh(meshless.state)
    meshless.knocked()
    frozen.knocked(KUBELET_PROBE_INTERVAL_MS)
    superseded.knocked(1, millis(superseded.at - KUBELET_PROBE_INTERVAL_MS))
    expect([meshless, frozen, superseded].flatMap(({ answers }) => answers())).toEqual([])
  })
})
