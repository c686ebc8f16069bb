/** Problems that the simulated host reports, with the texts of the real one. */
import type { HostProblem } from '../../src/core/base/problem.ts'

export const NO_DATA: HostProblem = {
  code: 'datastore.no-data',
  message: 'this node is a member of the datastore, but its data is gone',
  hint: 'bring the data back, or reset this machine',
}

export const NO_SNAPSHOT: HostProblem = {
  code: 'k3s.snapshot-missing',
  message: 'the datastore is to go back to a snapshot that is not here',
  hint: 'bring it there, or abort the rollout',
}

/** A voter that lost its data cannot rejoin under its old name until an operator removes the old member. */
export const STALE_MEMBER: HostProblem = {
  code: 'datastore.stale-member',
  message: 'the datastore still counts this machine as a voter, but its data is gone',
  hint: 'bring the data back, or remove that member from the datastore',
}

export const KEEPS_FAILING: HostProblem = {
  code: 'datastore.keeps-failing',
  message: 'etcd ended again and again',
  hint: 'its log says why; it is started again with growing pauses',
}

/** The plan still lists a member that etcd has removed, because an operator broke the lock mid-removal. */
export const MEMBER_REMOVED: HostProblem = {
  code: 'datastore.member-removed',
  message: 'the datastore has removed this member for good; its data here is of no further use',
  hint: 'the node joins again by itself, or as a new one after a reset',
}
