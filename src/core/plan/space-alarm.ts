/** Recognises the alarm that etcd raises when it reaches its storage quota. */
import type { HostProblem } from '../base/problem.ts'

/** The message for etcd's NOSPACE alarm. Code matches this text, because a full disk has the same problem code. */
export const SPACE_ALARM = 'the datastore has reached its quota and refuses writes (alarm NOSPACE)'

/** Whether a problem is etcd's NOSPACE alarm, including when another machine reported it. */
export const isSpaceAlarm = ({ message }: Pick<HostProblem, 'message'>): boolean =>
  message.includes(SPACE_ALARM)
