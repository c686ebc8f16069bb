/** Recognises the datastore problems that affect decisions: a reached storage quota, and damaged data. */
import type { HostProblem } from '../base/problem.ts'

/** The message for etcd's NOSPACE alarm. Code matches this text, because a full disk has the same problem code. */
export const SPACE_ALARM = 'the datastore has reached its quota and refuses writes (alarm NOSPACE)'

/** Whether a problem is etcd's NOSPACE alarm, including when another machine reported it. */
export const isSpaceAlarm = ({ message }: Pick<HostProblem, 'message'>): boolean =>
  message.includes(SPACE_ALARM)

/** The problem of a datastore that crashes at every start, for example after a power cut. */
export const DATA_DAMAGED = 'datastore.damaged'

export const hasDamage = (problems: readonly HostProblem[]): boolean =>
  problems.some(({ code }) => code === DATA_DAMAGED)
