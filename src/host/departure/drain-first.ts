/**
 * Has the affected machines drain themselves, and then carries out the command that takes them out of service (rule 31
 * of docs/protocol.md). A drain that fails only adds a warning to the answer, and does not stop the command. A
 * drain is a lease: the machine returns to service unless requests keep renewing it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { joinNames } from '../../core/base/join-names.ts'
import { type DeparturePreview, DRAIN_TTL_MS } from '../../core/departure-drain.ts'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import {
  type Command,
  type CommandAnswer,
  refusedAnswer,
  type SignedCommand,
} from '../../core/plan/commands.ts'
import type { Member } from '../../core/plan/genesis.ts'
import type { ClusterCaller } from '../net/rpc/collect.ts'
import { DRAIN_CALL, type DrainReport, type DrainRequest } from './drain-call.ts'

export interface PlannedDeparture extends DeparturePreview {
  readonly mode: DrainMode
  readonly signed: DrainRequest['signed']
  /** Returns why the machine must not leave, so that it is not drained in vain. */
  veto(): Promise<CommandAnswer | null>
  /**
   * Carries out the command. It must check the vetoes again, because the drain can take minutes.
   * @param drainId stays the same for as long as the machines stay drained
   */
  execute(drainId: string): Promise<CommandAnswer>
}

/** A daemon's connection to the machines that it drains. */
export interface DrainCaller extends ClusterCaller {
  /** Each machine's last request. Clients retry faster than a machine's RPC rate limit allows. */
  readonly lastRequests: Map<NodeId, { readonly at: number; readonly report: Promise<DrainReport> }>
}

/** How long a request waits for the drain. Clients that do not poll give up after two minutes. */
const DRAIN_WAIT_TIMEOUT_MS: Readonly<Record<DrainMode, number>> = { poll: 4_000, wait: 60_000, skip: 60_000 }
/** How long to keep asking a machine that the cluster considers reachable, but that does not answer. */
const NO_ANSWER_TIMEOUT_MS = 15_000
const CALL_TIMEOUT_MS = 8_000
const RETRY_DELAY_MS = 1_000
const LEASE_RENEWAL_INTERVAL_MS = 4_000

const CANCELLED = refusedAnswer(
  'an operator has cancelled the drain; nothing else was changed',
  `the machine returns to service within ${DRAIN_TTL_MS / 1_000} s, and you can then repeat the command`,
)

export const signedRequest = (command: Command, operator: SignedCommand | null): DrainRequest['signed'] =>
  operator && { ...operator, command, signature: Buffer.from(operator.signature).toString('base64') }

export async function drainThenExecute(
  cluster: DrainCaller,
  departure: PlannedDeparture,
): Promise<CommandAnswer> {
  const { machines, busyAnswer, mode, signed } = departure
  if (machines.length === 0) return await departure.execute('')

  const deadline = performance.now() + DRAIN_WAIT_TIMEOUT_MS[mode]

  const renewLeases = (): Promise<(DrainReport | null)[]> =>
    Promise.all(machines.map((machine) => keepDrained(cluster, machine, signed).catch(() => null)))

  const earlierReports = await renewLeases()
  if (earlierReports.some((report) => report?.state === 'running' && report.isCancelled)) return CANCELLED
  if (busyAnswer !== null) return busyAnswer
  // Check the vetoes before a drain starts, but not each time that a client polls while the machines are drained.
  if (earlierReports.some((report) => report === null || report.state === 'idle')) {
    const veto = await departure.veto()
    if (veto !== null) return veto
  }

  // One machine must stay drained while another is still draining, and while the command is under way.
  const renewalTimer = setInterval(renewLeases, LEASE_RENEWAL_INTERVAL_MS)
  try {
    const request = { action: mode === 'skip' ? 'hand-over' : 'drain', signed } as const
    const reports = await Promise.all(
      machines.map((machine) => followDrain(cluster, machine, request, deadline)),
    )
    if (reports.some(({ isCancelled }) => isCancelled)) return CANCELLED

    const unfinished = reports.filter((report) => report.waiting !== null)
    if (mode === 'poll' && unfinished.length > 0) return progressAnswer(unfinished)

    const answer = await departure.execute([request.action, ...reports.map(({ id }) => id)].join())
    const warnings = reports.flatMap(drainWarnings)
    return answer.ok ? { ...answer, message: [answer.message, ...warnings].join('; ') } : answer
  } finally {
    clearInterval(renewalTimer)
  }
}

interface DrainProgress {
  readonly name: string
  /** What the drain waits for, or null if it has ended. */
  readonly waiting: string | null
  readonly warnings: readonly string[]
  readonly id?: string
  readonly isCancelled?: true | undefined
}

function progressAnswer(unfinished: readonly DrainProgress[]): CommandAnswer {
  const names = joinNames(unfinished.map(({ name }) => name))
  const reasons = unfinished.map(({ waiting }) => waiting).join(', and ')
  return { ...refusedAnswer(`the drain of ${names} ${reasons}`, 'repeat the request', true), draining: true }
}

function drainWarnings({ name, waiting, warnings }: DrainProgress): string[] {
  if (waiting !== null) {
    return [`${name} was not fully drained: the request’s time ran out, and the drain still ${waiting}`]
  }
  return warnings.map((warning) => `${name} ${warning}`)
}

/** Polls a machine until its drain has ended, or until it reports progress after the deadline. */
async function followDrain(
  cluster: DrainCaller,
  machine: Member,
  request: DrainRequest,
  deadline: number,
): Promise<DrainProgress> {
  const { id, name } = machine
  let answeredAt = performance.now()
  for (;;) {
    try {
      const report = await sendDrainRequest(cluster, machine, request)
      answeredAt = performance.now()
      if (report.state === 'ended') return { name, waiting: null, warnings: report.warnings, id: report.id }
      if (report.state === 'running' && (report.isCancelled || answeredAt >= deadline)) {
        return { name, waiting: report.waiting, warnings: [], isCancelled: report.isCancelled }
      }
    } catch (error) {
      const isAlive = cluster.status().nodes.some((node) => node.id === id && node.alive)
      if (!isAlive || performance.now() - answeredAt >= NO_ANSWER_TIMEOUT_MS) {
        return { name, waiting: null, warnings: [`was not drained: ${errorText(error)}`] }
      }
      await sleep(RETRY_DELAY_MS)
    }
  }
}

/** Renews a machine's lease, unless a recent request has done so. */
function keepDrained(
  cluster: DrainCaller,
  machine: Member,
  signed: DrainRequest['signed'],
): Promise<DrainReport> {
  const lastRequest = cluster.lastRequests.get(machine.id)
  const isRecent = lastRequest !== undefined && performance.now() - lastRequest.at < LEASE_RENEWAL_INTERVAL_MS
  return isRecent ? lastRequest.report : sendDrainRequest(cluster, machine, { action: 'keep', signed })
}

function sendDrainRequest(cluster: DrainCaller, { id }: Member, request: DrainRequest): Promise<DrainReport> {
  const report = readReport(cluster, id, request)
  cluster.lastRequests.set(id, { at: performance.now(), report })
  return report
}

async function readReport(cluster: ClusterCaller, id: NodeId, request: DrainRequest): Promise<DrainReport> {
  for await (const item of await cluster.ask(id, DRAIN_CALL, request, AbortSignal.timeout(CALL_TIMEOUT_MS))) {
    return DRAIN_CALL.item.parse(item)
  }
  throw new Error('it does not answer')
}
