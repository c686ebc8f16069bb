/** Turns the result of the last rendezvous lookup into problems for `muster status`. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { RendezvousStatus, VisitResult } from './dht-visit.ts'
import { groupByRendezvous } from './rendezvous-addresses.ts'

export interface VisitOutcome extends VisitResult {
  /** How many of the machines found through the rendezvous servers were reached and have our network token. */
  readonly connectedCount: number
}

const ADDRESSES_HINT =
  'correct the addresses under muster.discovery.rendezvous, and let this machine connect to their ports; `muster doctor` tests each one'

export function rendezvousProblems(
  { statuses, storedCount, discovered, connectedCount }: VisitOutcome,
  hasCluster: boolean,
): HostProblem[] {
  const unreachable = statuses.filter(({ failure }) => failure !== null)
  const summary = `${countServers(statuses) - countServers(unreachable)} of ${countServers(statuses)} rendezvous servers answer`

  if (unreachable.length === statuses.length) {
    const message = `no rendezvous server answers, so machines at other sites cannot find this one: ${formatFailures(unreachable)}`
    return [{ code: 'rendezvous.unreached', message, hint: ADDRESSES_HINT }]
  }

  if (storedCount === 0) {
    const message = `${summary}, but none of them stores the address of this machine`
    return [{ code: 'rendezvous.unkept', message, hint: ADDRESSES_HINT }]
  }

  if (hasCluster) return unreachable.length === 0 ? [] : [partialOutageProblem(summary, unreachable)]
  if (connectedCount === 0 && discovered.length > 0) {
    const message = `${summary}, and know ${discovered.length} other machine${discovered.length === 1 ? '' : 's'} with this token, but this machine reaches none of them`
    const hint = statuses.some(({ canRelay }) => canRelay)
      ? 'the other machines registered within the last two days: power them on, and check with `muster status` there whether they reach the rendezvous servers'
      : 'open 7946/tcp between the machines; if their routers block incoming connections, add a server that runs `muster rendezvous` of this release to muster.discovery.rendezvous, so that it relays their traffic'
    return [{ code: 'rendezvous.unmet', message, hint }]
  }

  // Count only the machines that answered. An unreachable address in the DHT does not prove that another machine
  // exists, because it may be an old address of a machine that is already connected.
  const message = `${summary}, and know ${connectedCount === 0 ? 'no other machine with this token yet' : 'no machines with this token besides the connected ones'}`
  const hint =
    'start the other machines with the same token and the same rendezvous servers, and check that their clocks are correct to within a day'
  return [{ code: 'rendezvous.alone', message, hint }]
}

export const limitProblem = (limits: readonly string[]): HostProblem => ({
  code: 'rendezvous.full',
  message: `a rendezvous server does not relay traffic for this machine, because it has reached its limit (${limits.join(', ')})`,
  hint: 'restart `muster rendezvous` on that server with a higher limit, or use another rendezvous server',
})

/** Reports a partial outage of the rendezvous servers, which would otherwise go unnoticed until all have failed. */
const partialOutageProblem = (summary: string, unreachable: readonly RendezvousStatus[]): HostProblem => ({
  code: 'rendezvous.shut',
  message: `${summary}, but these rendezvous servers are unreachable: ${formatFailures(unreachable)}`,
  hint: ADDRESSES_HINT,
})

const countServers = (statuses: readonly RendezvousStatus[]): number =>
  groupByRendezvous(statuses.map(({ address }) => address)).size

const formatFailures = (statuses: readonly RendezvousStatus[]): string =>
  statuses
    .slice(0, 4)
    .map(({ address, failure }) => `${address} (${failure})`)
    .join(', ')
