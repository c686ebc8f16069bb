/** After a shutdown: when the apps start again, when all is as usual, and what people read until then. */
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { RETURN_MS, type ShutdownRecord } from '../../../core/shutdown/order.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'

/** By then Kubernetes knows that a missing machine is not ready, and gives it no pods. */
export const APPS_WAIT_MS = 2 * 60_000

const isBack = ({ alive, stage }: StatusNode): boolean => alive && stage === 'ready'

const missing = ({ expected }: ShutdownRecord, { nodes }: StatusDocument): string[] =>
  nodes.filter((node) => expected.includes(node.id) && !isBack(node)).map(({ name }) => name)

export const areAllBack = (record: ShutdownRecord, status: StatusDocument): boolean =>
  status.cluster.leader !== null && missing(record, status).length === 0

/**
 * All Nodes are uncordoned together, or the first machine to boot would get every pod.
 * @param awaited names of the machines that were on
 * @param waitedMs since this server's Kubernetes has answered
 */
export const mayStartApps = (
  awaited: readonly string[],
  { nodes }: StatusDocument,
  waitedMs: number,
): boolean => waitedMs >= APPS_WAIT_MS || nodes.every((node) => !awaited.includes(node.name) || isBack(node))

export function shutdownProblems(
  record: ShutdownRecord | null,
  status: StatusDocument | null,
): HostProblem[] {
  if (record === null || record.phase === 'over') return []
  if (record.phase === 'going')
    return [
      {
        code: 'shutdown.under-way',
        severity: 'info',
        message: `${record.who} is shutting the cluster down${record.why === null ? '' : `: ${record.why}`}`,
        hint: 'when all machines are off, power them on in any order',
      },
    ]
  if (record.failure !== null)
    return [
      {
        code: 'shutdown.failed',
        severity: 'warning',
        message: `this machine did not power off with the cluster: ${record.failure}`,
        hint: 'power it off yourself, or power the others on; MUSTER_POWEROFF names another program to do it with',
      },
    ]
  const names = status === null ? [] : missing(record, status)
  const off = status?.nodes
    .filter(({ name, alive }) => !alive && names.includes(name))
    .map(({ name }) => name)
  return [
    {
      code: 'shutdown.returning',
      severity: 'info',
      message: `the cluster is starting after a shutdown${names.length === 0 ? '' : `, and waits for ${joinNames(names)}`}`,
      hint:
        off?.length === 0
          ? 'all machines are on, and nothing need be done: a start can take a few minutes'
          : `power on ${off === undefined ? 'the other machines' : joinNames(off)}; ${RETURN_MS / 60_000} minutes after this one started, those that are missing count as lost`,
    },
  ]
}
