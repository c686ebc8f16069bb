import type { HostProblem } from '../base/problem.ts'

/** etcd's alarm is the whole datastore's, while a full disk, which has the same code, is one machine's. */
export const SPACE_ALARM = 'the datastore has reached its quota and refuses writes (alarm NOSPACE)'

/** Also as another machine tells it. */
export const isSpaceAlarm = ({ message }: Pick<HostProblem, 'message'>): boolean =>
  message.includes(SPACE_ALARM)
