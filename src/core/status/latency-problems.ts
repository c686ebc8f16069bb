/** Reports high network latency between servers, and to machines that could become servers. */
import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import type { NodeRecord } from '../base/record.ts'
import { SERVER_LATENCY_MAX_MS } from '../base/timing.ts'
import { isAnyNodeFar, type LatencyBetween, latenciesFrom, longestLatency } from '../consensus/latencies.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

const isTooFar = ({ ms }: LatencyBetween): boolean => ms > SERVER_LATENCY_MAX_MS

export function latencyProblems(state: NodeState, plan: Plan): HostProblem[] {
  if (plan.settings.distribution === 'none' || !isAnyNodeFar(state)) return []
  const servers = longestLatency(
    plan.voters.flatMap((id) => latenciesFrom(state, id, plan.voters)).filter(isTooFar),
  )
  const away = plan.members
    .filter(({ role, mayServe }) => role === 'agent' && (mayServe || plan.settings.promote === 'any'))
    .flatMap(({ id }) => longestLatency(latenciesFrom(state, id, plan.voters).filter(isTooFar)) ?? [])
  return [
    ...(servers === null ? [] : [farServers(plan, servers)]),
    ...(away.length === 0 ? [] : [farSpares(plan, away)]),
  ]
}

/** Reports high latency to the other machines during bootstrap, before a plan exists. */
export function bootstrapLatencyProblems(state: NodeState, founders: readonly NodeRecord[]): HostProblem[] {
  const far = founders.flatMap(({ id, claim }) => {
    const ms = state.latencies.get(id) ?? 0
    return ms > SERVER_LATENCY_MAX_MS ? [{ name: claim.name, ms }] : []
  })
  if (far.length === 0 || state.settings.cluster.distribution === 'none') return []
  return [
    {
      code: 'founding.far',
      severity: 'info',
      message: `high latency from this machine to: ${joinNames(far.map(({ name, ms }) => `${name} (${ms} ms)`))}`,
      hint: 'nothing needs to be done: muster chooses servers with low latency to each other, where possible. To override the choice, set `server_preference` in a machine’s configuration',
    },
  ]
}

const farServers = (plan: Plan, { between: [a, b], ms }: LatencyBetween): HostProblem => ({
  code: 'servers.far',
  severity: 'info',
  message: `the latency between the servers ${nameOf(plan, a)} and ${nameOf(plan, b)} is ${ms} ms, which can delay every write to Kubernetes`,
  hint: 'the cluster still works. For faster writes, `muster node promote` a nearby machine, then `muster node demote` the distant server',
})

function farSpares(plan: Plan, away: readonly LatencyBetween[]): HostProblem {
  const names = away.map(
    ({ between: [id, server], ms }) => `${nameOf(plan, id)} (${ms} ms from ${nameOf(plan, server)})`,
  )
  return {
    code: 'spares.far',
    severity: 'info',
    message: `these agents, which could replace a failed server, have a high latency to the servers: ${joinNames(names)}`,
    hint: 'nothing needs to be done: these machines become servers only if no closer machine is available, or if you run `muster node promote`',
  }
}

/** Returns a warning about slower writes if a distant machine becomes a server, or an empty string. */
export function latencyText(state: NodeState, plan: Plan, id: NodeId): string {
  const most = longestLatency(latenciesFrom(state, id, plan.voters).filter(isTooFar))
  return most === null
    ? ''
    : `; it is ${most.ms} ms from ${nameOf(plan, most.between[1])}, and each write to Kubernetes may take that long`
}
