/**
 * Derives the power cuts of one cluster from a seed. A fixed time would rarely hit the few milliseconds that matter,
 * and would hit another phase on a slower host. Each cut therefore follows a trigger event after a random delay.
 */
import type { Random } from '../../sim/engine/random.ts'

export const PHASES = [
  'unpack',
  'first-start',
  'join',
  'image',
  'app',
  'settings',
  'upgrade',
  'backup',
  'restore',
  'shutdown',
] as const
export type Phase = (typeof PHASES)[number]

/** The operator's actions, in order. */
export const STEPS = ['form', 'app', 'image', 'settings', 'upgrade', 'backup', 'restore', 'shutdown'] as const
export type StepName = (typeof STEPS)[number]

/**
 * The event that triggers a cut: a log event, or a new file that matches a glob in the k3s or muster data directory.
 */
export type Trigger = `${'k3s' | 'state' | 'log'}:${string}`

export interface Cut {
  readonly step: StepName
  readonly phase: Phase
  readonly after: Trigger
  /** Selects the machine by the order in which the machines reach the trigger, starting at 0. */
  readonly rank: number
  readonly delayMs: number
  /** Whether all machines lose power together. */
  readonly isAll: boolean
  /** Whether to commit the ext4 journal just before the cut, which leaves unsynced files empty instead of missing. */
  readonly isCommitted: boolean
  readonly outageMs: number
}

const UNPACK: Trigger[] = ['k3s:data/*/bin', 'k3s:data/*[0-9a-f]/bin/k3s']
/** Fires when containerd unpacks an image's payload. The snapshots of containers do not have this directory. */
const IMAGE: Trigger = 'k3s:agent/containerd/*/snapshots/*/fs/var/tmp'
const AGENT_START: Trigger[] = ['k3s:agent/client-kubelet.key', 'k3s:agent/client-kubelet.crt']
const SERVER_START: Trigger[] = [
  'k3s:server/tls/server-ca.key',
  'k3s:server/tls/client-admin.crt',
  'k3s:agent/client-kubelet.key',
  'k3s:server/db/etcd/name',
  'k3s:server/db/etcd/member',
  'k3s:server/db/etcd/member/wal',
  'log:datastore.healthy',
]
const RESTART: Trigger[] = ['log:datastore.ending', 'log:datastore.started']
const BACKUP: Trigger[] = ['state:backups/work/*', 'state:backups/*.backup', 'log:backup.saved']
const RESTORE: Trigger[] = [
  'log:datastore.ending',
  'k3s:server/db/etcd-old-*',
  'k3s:server/db/reset-flag',
  'log:datastore.reset',
]
const SHUTDOWN: Trigger[] = ['log:shutdown.begun', 'log:shutdown.stage apps', 'log:shutdown.stage backup']

/** The maximum delay for phases that take less than a second. */
const BRIEF_MS = 200
/** An outage that is long enough for the other machines to notice. */
const OUTAGE_MS = 8_000

export const serversAmong = (machines: number): number => (machines < 3 ? 1 : 3)

/** @param startMs about how long one stage of k3s' start takes */
export function drawCuts(random: Random, machines: number, startMs: number): Cut[] {
  const servers = serversAmong(machines)
  const cut = (step: StepName, phase: Phase, triggers: Trigger[], rank: number, withinMs = startMs): Cut => ({
    step,
    phase,
    after: random.pick(triggers),
    rank,
    delayMs: random.below(random.pick([0, BRIEF_MS, withinMs])),
    isAll: random.perMille(400),
    isCommitted: random.perMille(750),
    outageMs: random.pick([0, 0, OUTAGE_MS]),
  })
  const joiners = Array.from({ length: machines - 1 }, (_, i) => i + 1)
  return [
    cut('form', 'unpack', UNPACK, random.below(machines)),
    cut('form', 'first-start', SERVER_START, 0),
    ...joiners.map((rank) => cut('form', 'join', rank < servers ? SERVER_START : AGENT_START, rank)),
    cut('form', 'image', [IMAGE], random.below(machines)),
    cut('app', 'app', ['state:content/*', 'log:manifest.placed'], random.below(servers), BRIEF_MS),
    cut('image', 'image', [IMAGE, 'k3s:agent/images/*.tar'], random.below(machines)),
    cut('settings', 'settings', RESTART, random.below(servers)),
    cut('upgrade', 'upgrade', ['log:content.fetched', ...RESTART], random.below(machines)),
    cut('upgrade', 'unpack', UNPACK, random.below(machines)),
    cut('backup', 'backup', BACKUP, 0, BRIEF_MS),
    cut('restore', 'restore', RESTORE, 0),
    // The other servers join the restored datastore.
    cut('restore', 'restore', ['log:datastore.started'], random.below(servers)),
    cut('shutdown', 'shutdown', SHUTDOWN, 0, BRIEF_MS),
  ]
}
