/** Reports high network latency between servers, and to machines that could become servers. */
import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import type { NodeRecord } from '../base/record.ts'
import { SERVER_LATENCY_MAX_MS } from '../base/timing.ts'
import { isAnyNodeFar, type LatencyBetween, latenciesFrom, longestLatency } from '../consensus/latencies.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

const isTooFar = ({ ms: latencyMs }: LatencyBetween): boolean => latencyMs > SERVER_LATENCY_MAX_MS

export function latencyProblems(state: NodeState, plan: Plan): HostProblem[] {
  if (plan.settings.distribution === 'none' || !isAnyNodeFar(state)) return []

  const serverLatency = longestLatency(
    plan.voters.flatMap((id) => latenciesFrom(state, id, plan.voters)).filter(isTooFar),
  )
  const spareLatencies = plan.members
    .filter(({ role, mayServe }) => role === 'agent' && (mayServe || plan.settings.promote === 'any'))
    .flatMap(({ id }) => longestLatency(latenciesFrom(state, id, plan.voters).filter(isTooFar)) ?? [])

  return [
    ...(serverLatency === null ? [] : [farServersProblem(plan, serverLatency)]),
    ...(spareLatencies.length === 0 ? [] : [farSparesProblem(plan, spareLatencies)]),
  ]
}

/** Reports high latency to the other machines during bootstrap, before a plan exists. */
export function bootstrapLatencyProblems(
  state: NodeState,
  bootstrapMembers: readonly NodeRecord[],
): HostProblem[] {
  const farMachines = bootstrapMembers.flatMap(({ id, claim }) => {
    const latencyMs = state.latencies.get(id) ?? 0
    return latencyMs > SERVER_LATENCY_MAX_MS ? [{ name: claim.name, ms: latencyMs }] : []
  })
  if (farMachines.length === 0 || state.settings.cluster.distribution === 'none') return []

  return [
    {
      code: 'founding.far',
      message: `high latency from this machine to: ${joinNames(farMachines.map(({ name, ms: latencyMs }) => `${name} (${latencyMs} ms)`))}`,
      hint: 'nothing needs to be done: muster chooses servers with low latency to each other, where possible. To override the choice, set `server_preference` in a machine’s configuration',
    },
  ]
}

const farServersProblem = (plan: Plan, { between: [a, b], ms: latencyMs }: LatencyBetween): HostProblem => ({
  code: 'servers.far',
  message: `the latency between the servers ${nameOf(plan, a)} and ${nameOf(plan, b)} is ${latencyMs} ms, which can delay every write to Kubernetes`,
  hint: 'the cluster still works. For faster writes, `muster node promote` a nearby machine, then `muster node demote` the distant server',
})

function farSparesProblem(plan: Plan, spareLatencies: readonly LatencyBetween[]): HostProblem {
  const names = spareLatencies.map(
    ({ between: [id, server], ms: latencyMs }) =>
      `${nameOf(plan, id)} (${latencyMs} ms from ${nameOf(plan, server)})`,
  )
  return {
    code: 'spares.far',
    message: `these agents, which could replace a failed server, have a high latency to the servers: ${joinNames(names)}`,
    hint: 'nothing needs to be done: these machines become servers only if no closer machine is available, or if you run `muster node promote`',
  }
}

/** Returns a warning about slower writes if a distant machine becomes a server, or an empty string. */
export function latencyText(state: NodeState, plan: Plan, id: NodeId): string {
  const longest = longestLatency(latenciesFrom(state, id, plan.voters).filter(isTooFar))
  return longest === null
    ? ''
    : `; it is ${longest.ms} ms from ${nameOf(plan, longest.between[1])}, and each write to Kubernetes may take that long`
}
