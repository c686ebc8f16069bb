/**
 * Decides the stage of a shutdown. There is no leader: each server decides from the other members' responses, and
 * adopts a later stage from any server. A stage ends when its work is done or its share of the timeout has passed.
 *
 *     announce ─▶ apps ─▶ agents ─▶ backup ─▶ servers ─▶ off
 */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { majorityOf } from '../../../core/plan/quorum.ts'
import {
  hasReachedStage,
  SHUTDOWN_WARNING_LENGTH_MAX,
  type ShutdownRecord,
  type ShutdownStage,
  stageSchema,
  warningsSchema,
} from '../../../core/shutdown/request.ts'
import type { StatusNode } from '../../../core/status/status.ts'

/** When each stage ends, as a fraction of the timeout. The last quarter is for the servers' OS to power off. */
const STAGE_END_FRACTIONS = {
  announce: 0.1,
  apps: 0.4,
  agents: 0.55,
  backup: 0.7,
  servers: 0.75,
  off: 1,
} as const
/** The minimum time that must remain during a shutdown for the datastore backup to be attempted. */
const BACKUP_MIN_DURATION_MS = 5_000

/** Returns the uptime at which a stage must end. `until` is the deadline of the whole shutdown. */
export const endOfStage = ({ until, timeoutMs }: ShutdownRecord, stage: ShutdownStage): number =>
  until - timeoutMs * (1 - STAGE_END_FRACTIONS[stage])

/** A member's response to a shutdown request or to a poll of its shutdown progress. */
export const shutdownReportSchema = z.object({
  boot: z.string().max(64),
  now: z.number(),
  /** The member's shutdown stage, or null if the member is not shutting down. */
  stage: stageSchema.nullable(),
  /** True if the member is a healthy server, which can stop the apps and save a backup. */
  isServing: z.boolean(),
  /** Why the member rejected the shutdown request, or failed to power off. */
  stays: z.string().max(SHUTDOWN_WARNING_LENGTH_MAX).nullable(),
})
export type ShutdownReport = Inferred<typeof shutdownReportSchema>

export interface ShutdownPeer extends Pick<StatusNode, 'id' | 'name' | 'role' | 'alive'> {
  /** Whether the member responded to the last call. */
  readonly answer: 'awaited' | 'given' | 'none'
  /** The shutdown progress that the member last reported. */
  readonly reported: Pick<ShutdownReport, 'stage' | 'isServing' | 'stays'> | null
}

export interface ShutdownView {
  readonly self: Pick<StatusNode, 'id' | 'role'> & { readonly isServing: boolean }
  readonly peers: readonly ShutdownPeer[]
  readonly hasApps: boolean
  /** The pods or volumes that are still awaited. Only the server that stops the apps knows them. */
  readonly appsLeft?: readonly string[]
  readonly hasDatastore: boolean
}

/**
 * A member's state during a shutdown. `on` has not accepted the request yet, `going` has accepted it, `silent` is
 * unreachable, and `stays` has rejected it or failed to power off.
 */
export const peerStateSchema = z.enum(['on', 'going', 'off', 'silent', 'stays'])
type PeerState = z.infer<typeof peerStateSchema>

/** A member counts as down only if both calls and heartbeats fail, because a busy machine may miss a call. */
export function stateOfPeer({ answer, reported, alive }: ShutdownPeer): PeerState {
  if (reported?.stays != null) return 'stays'
  const hasAcceptedRequest = reported?.stage != null
  if (answer === 'none' && !alive) return hasAcceptedRequest ? 'off' : 'silent'
  return hasAcceptedRequest ? 'going' : 'on'
}

const isAwaited = (peer: ShutdownPeer): boolean => ['on', 'going'].includes(stateOfPeer(peer))

const otherServers = ({ peers }: ShutdownView): ShutdownPeer[] =>
  peers.filter(({ role }) => role === 'server')

/**
 * Whether a majority of the servers is up. Datastore health is ignored, because an etcd leader election would otherwise
 * be mistaken for a loss of quorum.
 */
function hasQuorum(view: ShutdownView): boolean {
  const servers = otherServers(view)
  const runningServers = servers.filter((peer) => !['off', 'silent'].includes(stateOfPeer(peer)))
  // Add this server to both counts.
  return runningServers.length + 1 >= majorityOf(servers.length + 1)
}

/**
 * Whether this server is responsible for stopping the apps and saving a backup during a cluster shutdown. That is the
 * healthy server with the lowest ID. Both tasks are safe to repeat if another server takes over.
 */
export const isShutdownWorker = (view: ShutdownView): boolean =>
  view.self.isServing &&
  !otherServers(view).some(
    (peer) =>
      peer.id < view.self.id &&
      peer.answer === 'given' &&
      stateOfPeer(peer) === 'going' &&
      peer.reported?.isServing === true,
  )

/**
 * Whether this server may start stopping the apps for a cluster shutdown. Pods are stopped only on members that have
 * acknowledged the shutdown, so the server first waits, up to a timeout, until all reachable members have responded.
 */
export const mayStopApps = (record: ShutdownRecord, view: ShutdownView, now: number): boolean =>
  isShutdownWorker(view) &&
  (now >= endOfStage(record, 'announce') || view.peers.every((peer) => stateOfPeer(peer) !== 'on'))

export function advanceShutdown(record: ShutdownRecord, view: ShutdownView, now: number): ShutdownRecord {
  const { stage, remarks } = record
  if (stage === 'off') return record
  if (view.self.role !== 'server') {
    return hasReachedStage(stage, 'agents') || now >= endOfStage(record, 'apps')
      ? { ...record, stage: 'off' }
      : record
  }

  const advanceWith = (changes: Partial<ShutdownRecord>) =>
    advanceShutdown({ ...record, ...changes }, view, now)

  const remainingMs = endOfStage(record, stage) - now

  const advanceWhenAll = (
    isDone: (peer: ShutdownPeer) => boolean,
    nextStage: ShutdownStage,
  ): ShutdownRecord =>
    remainingMs <= 0 || view.peers.filter(isAwaited).every(isDone)
      ? advanceWith({ stage: nextStage })
      : record

  switch (stage) {
    case 'announce':
      return advanceWhenAll((peer) => stateOfPeer(peer) === 'going', 'apps')
    case 'apps': {
      const appsOutcome = view.hasApps ? (remarks.apps ?? appsSkipReason(view, remainingMs)) : null
      return view.hasApps && appsOutcome === null
        ? record
        : advanceWith({ stage: 'agents', remarks: { ...remarks, apps: appsOutcome } })
    }
    case 'agents':
      if (remainingMs > 0 && view.peers.some((peer) => peer.role !== 'server' && isAwaited(peer))) {
        return record
      }
      if (!view.hasDatastore || endOfStage(record, 'backup') - now >= BACKUP_MIN_DURATION_MS) {
        return advanceWith({ stage: 'backup' })
      }
      return advanceWith({
        stage: 'servers',
        remarks: { ...remarks, backup: 'no backup: there was no time' },
      })
    case 'backup': {
      const backupOutcome = view.hasDatastore ? (remarks.backup ?? backupSkipReason(view, remainingMs)) : null
      if (view.hasDatastore && backupOutcome === null) return record
      return advanceWith({ stage: 'servers', remarks: { ...remarks, backup: backupOutcome } })
    }
    case 'servers':
      return advanceWhenAll(
        ({ reported }) => reported?.stage != null && hasReachedStage(reported.stage, 'servers'),
        'off',
      )
  }
}

function appsSkipReason(view: ShutdownView, remainingMs: number): string | null {
  if (!hasQuorum(view)) return 'the apps are not stopped in advance: too few servers are on'
  if (remainingMs > 0) return null
  const example = view.appsLeft?.[0] === undefined ? '' : `, such as ${view.appsLeft[0]}`
  return `not all apps stopped in time: the rest stop with their machines${example}`.slice(
    0,
    SHUTDOWN_WARNING_LENGTH_MAX,
  )
}

function backupSkipReason(view: ShutdownView, remainingMs: number): string | null {
  if (!hasQuorum(view)) return 'no backup: too few servers are on'
  return remainingMs <= 0 ? 'no backup was complete in time' : null
}

/** The progress that `muster shutdown` displays. */
export const shutdownProgressSchema = z.object({
  stage: stageSchema,
  /** The outcomes of stopping the apps and of the backup, as text for the operator. */
  remarks: warningsSchema,
  /** All machines, starting with the reporting server. For a machine that stays powered on, `why` gives the reason. */
  machines: z.array(
    z.object({ name: z.string(), role: z.string(), state: peerStateSchema, why: z.string().nullable() }),
  ),
})
export type ShutdownProgress = Inferred<typeof shutdownProgressSchema>
