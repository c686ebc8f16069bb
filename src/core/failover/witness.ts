/**
 * Lets a voter probe the daemons and kubelets of the machines that the leader suspects have failed (rule 14 of
 * docs/protocol.md).
 */
import type { NodeId } from '../base/ids.ts'
import { type Step, send } from '../base/step.ts'
import { KUBELET_PROBE_INTERVAL_MS } from '../base/timing.ts'
import { isVoter, planOf } from '../consensus/voters.ts'
import type { Event } from '../events.ts'
import { memberOf } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import { handleProbeAnswer, isSeenSince, ping } from './lost-machines.ts'

export function handleProbe(step: Step, from: NodeId, request: MessageOf<'probe'>): void {
  const { state, now } = step
  const plan = planOf(state)
  if (plan === null || memberOf(plan, from) === undefined) return

  const { run: session, asked: requestedAt, nodes } = request
  const machines = nodes.flatMap((id) => (id === state.id ? [] : (memberOf(plan, id) ?? [])))
  // Only servers probe machines for failure, and only at the leader's request. Send an empty answer in all other cases,
  // and also if this node's mesh is down, because every machine would then look unreachable.
  if (machines.length === 0 || from !== state.replication.leader || !isVoter(state) || !state.mesh.up) {
    send(step, from, { kind: 'probe.answer', run: session, asked: requestedAt, unreachable: null })
    return
  }

  state.probing = { at: now, leader: from, request }
  ping(step, nodes)
  step.effects.push({
    kind: 'probe',
    at: now,
    machines: machines.map(({ id, address }) => ({ id, address })),
  })
}

export function handleProbeResult(step: Step, { at, unanswered }: Extract<Event, { kind: 'probed' }>): void {
  const { state, now } = step
  const { probing } = state
  if (probing?.at !== at) return

  state.probing = null
  // Discard the kubelet probe's result if this daemon stalled or its mesh is down, as healthy machines would look dead.
  if (now >= at + KUBELET_PROBE_INTERVAL_MS || !state.mesh.up) return

  const { run: session, asked: requestedAt } = probing.request
  const unreachable = unanswered.filter((id) => !isSeenSince(state, id, at))
  const answer: MessageOf<'probe.answer'> = {
    kind: 'probe.answer',
    run: session,
    asked: requestedAt,
    unreachable,
  }
  if (probing.leader === state.id) handleProbeAnswer(step, state.id, answer)
  else send(step, probing.leader, answer)
}
