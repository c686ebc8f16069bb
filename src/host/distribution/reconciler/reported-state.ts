/** Builds the reported status of etcd, k3s or k0s from each reconcile pass, and detects when that status changes. */
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { ObservedDistributionState } from '../../../core/plan/specs.ts'
import { guarded, rethrow } from '../../../core/status/guard.ts'
import { quarantinedDataNote } from '../datastore-problems.ts'
import type { DatastoreBackend, MemberSpec } from './backend.ts'
import type { ClusterObservation } from './observation.ts'
import { TransientProblems } from './transient-problems.ts'

type StateWithoutProblems = Omit<ObservedDistributionState, 'problems'>
type DiskReader = Pick<DatastoreBackend<MemberSpec, unknown>, 'readData' | 'recordedState'>
type StateReporter<Spec extends MemberSpec> = DiskReader &
  Pick<DatastoreBackend<Spec, unknown>, 'service' | 'version' | 'isHealthy' | 'isReady' | 'readinessProblems'>

export function observedStateFromDisk(backend: DiskReader): StateWithoutProblems {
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
    ...backend.recordedState?.(),
  }
}

export function buildObservedState<Spec extends MemberSpec>(
  backend: StateReporter<Spec>,
  spec: Spec | null,
  observed: ClusterObservation,
  passProblems: readonly HostProblem[],
  onBug = rethrow,
): [state: StateWithoutProblems, problems: readonly HostProblem[]] {
  const { memberState, isLeaderless, logIndex, version, clusterId, members, nodes, unready } = observed
  const { isRunning } = backend.service

  const state = {
    ...observedStateFromDisk(backend),
    running: isRunning,
    voter: memberState === 'voter',
    ...(!isRunning || isLeaderless ? { leaderless: true as const } : {}),
    logIndex,
    version: version ?? (isRunning ? backend.version() : null),
    healthy: spec !== null && backend.isHealthy(spec, observed),
    ready: spec !== null && backend.isReady(spec, observed),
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

  const readinessProblems = () =>
    spec === null ? [] : backend.readinessProblems(spec, observed, passProblems)

  return [state, [...passProblems, ...guarded(onBug, 'status.problems.readiness', readinessProblems, [])]]
}

export class ReportedState {
  readonly #listQuarantined: () => string[]
  readonly #transientProblems = new TransientProblems()
  #current: ObservedDistributionState

  constructor(state: StateWithoutProblems, listQuarantined: () => string[]) {
    this.#listQuarantined = listQuarantined
    this.#current = { ...state, problems: this.#quarantineProblems() }
  }

  get current(): ObservedDistributionState {
    return this.#current
  }

  /** Stores the state of the latest pass. Returns it with the problems to report, or null if nothing has changed. */
  update(newState: StateWithoutProblems, problems: readonly HostProblem[]): ObservedDistributionState | null {
    const state = {
      ...newState,
      problems: this.#transientProblems.filterPersistent([...problems, ...this.#quarantineProblems()]),
    }
    if (isDeepStrictEqual(state, this.#current)) return null
    this.#current = state
    return state
  }

  #quarantineProblems(): HostProblem[] {
    const paths = this.#listQuarantined()
    return paths.length > 0 ? [quarantinedDataNote(paths)] : []
  }
}
