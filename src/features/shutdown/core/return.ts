/** Decides when the apps start again after a shutdown and when the restart is complete, and reports its problems. */
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { SHUTDOWN_RETURN_TIMEOUT_MS, type ShutdownRecord } from '../../../core/shutdown/request.ts'
import type { StatusNode } from '../../../core/status/status.ts'

/** How long apps wait for machines to boot after a shutdown. By then, missing Nodes are NotReady and get no pods. */
export const APPS_START_TIMEOUT_MS = 2 * 60_000

type Member = Pick<StatusNode, 'id' | 'name' | 'alive' | 'stage'>

export interface RestartView {
  readonly nodes: readonly Member[]
  readonly cluster: { readonly leader: string | null }
}

const isBack = ({ alive, stage }: Member): boolean => alive && stage === 'ready'

const missingMachines = ({ expected }: ShutdownRecord, { nodes }: RestartView): string[] =>
  nodes.filter((node) => expected.includes(node.id) && !isBack(node)).map(({ name }) => name)

export const areAllBack = (record: ShutdownRecord, status: RestartView): boolean =>
  status.cluster.leader !== null && missingMachines(record, status).length === 0

/**
 * Whether to uncordon the Nodes. They are uncordoned together, or the first machine to boot would get every pod.
 * @param awaited the names of the machines that took part in the shutdown
 * @param waitedMs the time since this server first saw the cordons
 */
export const mayStartApps = (
  awaited: readonly string[],
  { nodes }: Pick<RestartView, 'nodes'>,
  waitedMs: number,
): boolean =>
  waitedMs >= APPS_START_TIMEOUT_MS || nodes.every((node) => !awaited.includes(node.name) || isBack(node))

export function shutdownProblems(record: ShutdownRecord | null, status: RestartView | null): HostProblem[] {
  if (record === null || record.phase === 'over') return []
  if (record.phase === 'going') {
    return [
      {
        code: 'shutdown.under-way',
        message: `${record.who} is shutting the cluster down${record.why === null ? '' : `: ${record.why}`}`,
        hint: 'when all machines are off, power them on in any order',
      },
    ]
  }

  if (record.failure !== null) {
    return [
      {
        code: 'shutdown.failed',
        message: `this machine did not power off with the cluster: ${record.failure}`,
        hint: 'power this machine off manually, or power the other machines back on. If the machine needs a different poweroff command, set MUSTER_POWEROFF',
      },
    ]
  }

  const names = status === null ? [] : missingMachines(record, status)
  const poweredOff = status?.nodes
    .filter(({ name, alive }) => !alive && names.includes(name))
    .map(({ name }) => name)
  return [
    {
      code: 'shutdown.returning',
      message: `the cluster is starting after a shutdown${names.length === 0 ? '' : `, and waits for ${joinNames(names)}`}`,
      hint:
        poweredOff?.length === 0
          ? 'all machines are on, and no action is needed: a start can take a few minutes'
          : `power on ${poweredOff === undefined ? 'the other machines' : joinNames(poweredOff)}; machines that are still missing ${SHUTDOWN_RETURN_TIMEOUT_MS / 60_000} minutes after this machine started are treated as lost`,
    },
  ]
}
