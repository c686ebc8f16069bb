/** Determines from etcd's last output why etcd exited, and which problem to report. */
import type { HostProblem } from '../../../core/base/problem.ts'
import {
  addressMissing,
  damagedData,
  diskUnwritable,
  etcdKeepsFailing,
  noSpace,
  portTaken,
  type ServerAndPeers,
} from '../datastore-problems.ts'
import { type CausePatterns, DISK_CAUSES, type ExitReason, findExitReason } from '../service/exit-reason.ts'
import { REPORT_AFTER_EXITS } from '../timing.ts'

const EXIT_CAUSES: CausePatterns = [
  // etcd logs this line only when the local member was removed, never for other members.
  [/^server error: .*permanently removed from the cluster/, 'removed'],
  [/address already in use/, 'port-taken'],
  [/cannot assign requested address/, 'interface-missing'],
  ...DISK_CAUSES,
]

export const exitReason = (output: string): ExitReason => findExitReason(EXIT_CAUSES, output)

export function exitProblem(
  { cause, text }: ExitReason,
  exitStatus: string,
  failures: number,
  ports: { readonly clientPort: number; readonly peerPort: number },
  cluster: ServerAndPeers,
): HostProblem | null {
  switch (cause) {
    case 'port-taken': {
      const port = text.includes(`:${ports.clientPort}`) ? ports.clientPort : ports.peerPort
      return portTaken('this machine', port).problem
    }
    case 'interface-missing':
      return addressMissing(/tcp (\S+):\d+/.exec(text)?.[1] ?? 'it was given').problem
    case 'no-space':
      return noSpace(text).problem
    case 'damaged':
      return damagedData(text, cluster).problem
    case 'unwritable':
      return diskUnwritable(text).problem
    case 'removed':
      return null
    default:
      return failures < REPORT_AFTER_EXITS ? null : etcdKeepsFailing(failures, exitStatus, text).problem
  }
}
