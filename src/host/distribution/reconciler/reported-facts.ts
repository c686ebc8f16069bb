/** Builds the reported status of etcd, k3s or k0s from each reconcile pass, and detects when that status changes. */
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { DistributionFacts } from '../../../core/plan/orders.ts'
import { guarded, rethrow } from '../../../core/status/guard.ts'
import { movedAside } from '../datastore-problems.ts'
import type { DatastoreBackend, MemberOrder } from './backend.ts'
import type { ClusterObservation } from './observation.ts'
import { TransientProblems } from './transient-problems.ts'

type Facts = Omit<DistributionFacts, 'problems'>
type DiskReader = Pick<DatastoreBackend<MemberOrder, unknown>, 'readData' | 'recorded'>
type StateReporter<Order extends MemberOrder> = DiskReader &
  Pick<
    DatastoreBackend<Order, unknown>,
    'service' | 'version' | 'isHealthy' | 'isReady' | 'readinessProblems'
  >

export function factsFromDisk(backend: DiskReader): Facts {
  const { isPresent, hasLog, marker } = backend.readData()
  return {
    version: null,
    dataPresent: isPresent,
    dataBegun: hasLog,
    dataEpoch: marker?.epoch ?? null,
    dataGenesis: marker?.genesis ?? null,
    running: false,
    healthy: false,
    voter: false,
    ready: false,
    clusterId: null,
    members: [],
    nodes: [],
    revision: null,
    prepared: null,
    snapshot: null,
    logIndex: null,
    ...backend.recorded?.(),
  }
}

export function factsOf<Order extends MemberOrder>(
  backend: StateReporter<Order>,
  order: Order | null,
  observed: ClusterObservation,
  found: readonly HostProblem[],
  onBug = rethrow,
): [facts: Facts, problems: readonly HostProblem[]] {
  const { memberState, isLeaderless, logIndex, version, clusterId, members, nodes, unready } = observed
  const { isRunning } = backend.service
  const facts = {
    ...factsFromDisk(backend),
    running: isRunning,
    voter: memberState === 'voter',
    ...(!isRunning || isLeaderless ? { leaderless: true as const } : {}),
    logIndex,
    version: version ?? (isRunning ? backend.version() : null),
    healthy: order !== null && backend.isHealthy(order, observed),
    ready: order !== null && backend.isReady(order, observed),
    ...(isRunning && unready && { unready }),
    ...(isRunning && observed.restartToRegister === 'under-lock' && { awaitsRestart: true as const }),
    clusterId,
    members: members.map(({ node, isLearner, isHealthy }) => ({
      name: node,
      voter: !isLearner,
      healthy: isHealthy,
    })),
    nodes: nodes.map(({ name, ready, version, architecture }) => ({
      name,
      ready,
      version,
      ...(architecture && { architecture }),
    })),
  }
  const lacking = () => (order === null ? [] : backend.readinessProblems(order, observed, found))
  return [facts, [...found, ...guarded(onBug, 'status.problems.readiness', lacking, [])]]
}

export class ReportedFacts {
  readonly #aside: () => string[]
  readonly #lasting = new TransientProblems()
  #current: DistributionFacts

  constructor(facts: Facts, aside: () => string[]) {
    this.#aside = aside
    this.#current = { ...facts, problems: this.#movedAside() }
  }

  get current(): DistributionFacts {
    return this.#current
  }

  update(found: Facts, problems: readonly HostProblem[]): DistributionFacts | null {
    const facts = { ...found, problems: this.#lasting.of([...problems, ...this.#movedAside()]) }
    if (isDeepStrictEqual(facts, this.#current)) return null
    this.#current = facts
    return facts
  }

  #movedAside(): HostProblem[] {
    const paths = this.#aside()
    return paths.length > 0 ? [movedAside(paths)] : []
  }
}
