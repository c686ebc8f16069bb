/**
 * Has the affected machines drain themselves, and then carries out the command that takes them out of service (rule 31
 * of docs/protocol.md). A drain that fails only adds a warning to the answer, so that the machine leaves in any case.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { DeparturePreview } from '../../core/departure-drain.ts'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import { type Command, type CommandAnswer, no, type SignedCommand } from '../../core/plan/commands.ts'
import type { Member } from '../../core/plan/genesis.ts'
import type { ClusterCaller } from '../net/rpc/collect.ts'
import { PeerCallError } from '../net/rpc/protocol.ts'
import { DRAIN_CALL, type DrainReport, type DrainRequest } from './drain-call.ts'

export interface PlannedDeparture extends DeparturePreview {
  readonly mode: DrainMode
  readonly signed: DrainRequest['signed']
  /** Returns why the machine must not leave, so that it is not drained in vain. */
  veto(): Promise<CommandAnswer | null>
  /** Carries out the command. It must check the vetoes again, because the drain can take minutes. */
  execute(): Promise<CommandAnswer>
}

/** A daemon's connection to the machines that it drains. */
export interface DrainCaller extends ClusterCaller {
  /** Each machine's last request. Clients retry faster than a machine's RPC rate limit allows. */
  readonly lastRequests: Map<NodeId, { readonly at: number; readonly report: Promise<DrainReport> }>
}

/** How long a request waits for the drain. Clients that do not poll give up after two minutes. */
const WAIT_MS: Readonly<Record<DrainMode, number>> = { poll: 4_000, wait: 60_000, skip: 60_000 }
/** How long to keep asking a machine that the cluster considers reachable, but that does not answer. */
const SILENCE_MS = 15_000
const CALL_MS = 8_000
const RETRY_MS = 1_000
const KEEP_MS = 4_000

export const signedRequest = (command: Command, operator: SignedCommand | null): DrainRequest['signed'] =>
  operator && { ...operator, command, signature: Buffer.from(operator.signature).toString('base64') }

export async function drainFirst(cluster: DrainCaller, departure: PlannedDeparture): Promise<CommandAnswer> {
  const { machines, busy, mode, signed } = departure
  if (machines.length === 0) return await departure.execute()

  const until = performance.now() + WAIT_MS[mode]

  const keep = (): Promise<(DrainReport | null)[]> =>
    Promise.all(machines.map((machine) => keepDrained(cluster, machine, signed).catch(() => null)))

  const earlier = await keep()
  if (busy !== null) return busy
  if (earlier.some((report) => report?.state !== 'running')) {
    const veto = await departure.veto()
    if (veto !== null) return veto
  }

  // One machine must stay drained while another is still draining, and while the command is under way.
  const keeping = setInterval(keep, KEEP_MS)
  try {
    const request = { action: mode === 'skip' ? 'hand-over' : 'drain', signed } as const
    const reports = await Promise.all(machines.map((machine) => follow(cluster, machine, request, until)))
    const running = reports.filter((report) => report.waiting !== null)
    if (mode === 'poll' && running.length > 0) return progressOf(running)

    const answer = await departure.execute()
    const warnings = reports.flatMap(warningsOf)
    return answer.ok ? { ...answer, message: [answer.message, ...warnings].join('; ') } : answer
  } finally {
    clearInterval(keeping)
  }
}

interface Progress {
  readonly name: string
  /** What the drain waits for, or null if it has ended. */
  readonly waiting: string | null
  readonly warnings: readonly string[]
}

function progressOf(running: readonly Progress[]): CommandAnswer {
  const names = joinNames(running.map(({ name }) => name))
  const reasons = running.map(({ waiting }) => waiting).join(', and ')
  return { ...no(`the drain of ${names} ${reasons}`, 'repeat the request', true), draining: true }
}

function warningsOf({ name, waiting, warnings }: Progress): string[] {
  if (waiting !== null) {
    return [`${name} was not fully drained: the request’s time ran out, and the drain still ${waiting}`]
  }
  return warnings.map((warning) => `${name} ${warning}`)
}

/** Asks a machine until its drain has ended, or until it reports progress after the time `until`. */
async function follow(
  cluster: DrainCaller,
  machine: Member,
  request: DrainRequest,
  until: number,
): Promise<Progress> {
  const { id, name } = machine
  let answeredAt = performance.now()
  for (;;) {
    try {
      const report = await ask(cluster, machine, request)
      answeredAt = performance.now()
      if (report.state === 'ended') return { name, waiting: null, warnings: report.warnings }
      if (report.state === 'running' && answeredAt >= until) {
        return { name, waiting: report.waiting, warnings: [] }
      }
    } catch (error) {
      const isOlder = error instanceof PeerCallError && error.code === 'MUSTER_E_OLDER'
      const isAlive = cluster.status().nodes.some((node) => node.id === id && node.alive)
      if (isOlder || !isAlive || performance.now() - answeredAt >= SILENCE_MS) {
        const why = isOlder ? 'its muster is too old for that' : errorText(error)
        return { name, waiting: null, warnings: [`was not drained: ${why}`] }
      }
      await sleep(RETRY_MS)
    }
  }
}

/** Renews a machine's lease, unless a recent request has done so. */
function keepDrained(
  cluster: DrainCaller,
  machine: Member,
  signed: DrainRequest['signed'],
): Promise<DrainReport> {
  const last = cluster.lastRequests.get(machine.id)
  const isRecent = last !== undefined && performance.now() - last.at < KEEP_MS
  return isRecent ? last.report : ask(cluster, machine, { action: 'keep', signed })
}

function ask(cluster: DrainCaller, { id }: Member, request: DrainRequest): Promise<DrainReport> {
  const report = readReport(cluster, id, request)
  cluster.lastRequests.set(id, { at: performance.now(), report })
  return report
}

async function readReport(cluster: ClusterCaller, id: NodeId, request: DrainRequest): Promise<DrainReport> {
  for await (const item of await cluster.ask(id, DRAIN_CALL, request, AbortSignal.timeout(CALL_MS))) {
    return DRAIN_CALL.item.parse(item)
  }
  throw new Error('it does not answer')
}
