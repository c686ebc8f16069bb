/** Decides when the leader pairs volumes with a standby, and when it moves them there (rules 40 to 42). */

import type { FailoverGroup } from './failover-groups.ts'
import type { Pairing, PairingMove, PrimaryReport } from './pairing.ts'
import { awaitsRecovery, type ClusterView, type LocalVolume, machineNamed } from './record.ts'
import { preferring } from './snapshots.ts'
import {
  findTargetObstacle,
  judgeTargets,
  type TargetFacts,
  type TargetObstacle,
  type Transfer,
} from './targets.ts'

/** How long the leader must miss a primary. After a network outage, this gives the primary time to reconnect. */
const LOST_AFTER_MS = 15_000
/** The same for a primary that holds the disruption lock. It probably reboots, and returns with the newest writes. */
const LOCK_HOLDER_LOST_AFTER_MS = 10 * 60_000

export interface PairingFacts extends TargetFacts {
  readonly epoch: number
  /** The setting `failover_after`. It is 0 if failover is disabled. */
  readonly failoverAfterMs: number
  readonly groups: readonly FailoverGroup[]
  /** The reports of the primaries that have answered, by the pairing's ID. */
  readonly reports: ReadonlyMap<string, PrimaryReport>
}

/** What only the leader knows. */
export interface LeaderFacts extends PairingFacts {
  /** The IDs of the machines for which {@link isLost} holds. */
  readonly lost: ReadonlySet<string>
  /** The IDs of the pairings whose standby has had only an outdated copy for minutes. */
  readonly abandoned: ReadonlySet<string>
  /** The name of a machine whose drain is waiting for this decision. */
  readonly draining: string | null
}

export type PairingAction =
  | { readonly kind: 'pair'; readonly pairing: Omit<Pairing, 'id'> }
  | { readonly kind: 'end'; readonly pairing: Pairing; readonly reason: string }
  /** Moves the volumes from the standby's copy. A failover begins only if the standby agrees. */
  | {
      readonly kind: PairingMove
      readonly pairing: Pairing
      readonly volumes: readonly LocalVolume[]
      readonly lostWrites?: Pairing['lostWrites']
    }

export const isLost = (unreachableMs: number, failoverAfterMs: number, holdsLock: boolean): boolean =>
  unreachableMs >= Math.max(failoverAfterMs, holdsLock ? LOCK_HOLDER_LOST_AFTER_MS : LOST_AFTER_MS)

export const isMemberAlive = ({ machines }: ClusterView, id: string): boolean =>
  machines.some((machine) => machine.id === id && machine.alive)

/** Whether a restore or move is running. A backup gives way to a failover. */
export const isBeingReplaced = ({ record }: LocalVolume): boolean =>
  record?.order != null && record.order.kind !== 'save'

export const isPaired = (pairing: Pairing, { claim }: LocalVolume): boolean =>
  pairing.volumes.some((volume) => volume.claim === claim)

const pauseLimitOf = ({ volumes }: FailoverGroup): number =>
  Math.max(...volumes.map(({ policy }) => policy.standbyPauseMs ?? 0))

export function nextPairingActions(facts: LeaderFacts): PairingAction[] {
  const actions = facts.pairings.flatMap((pairing) => actionForPairing(pairing, facts) ?? [])

  // Each new pairing is promised room on its standby, which the next group cannot count on.
  const pairings = [...facts.pairings]
  for (const group of facts.groups.filter((candidate) => pairingOf(candidate, facts) === undefined)) {
    const pairing = proposePairing(group, { ...facts, pairings })
    if (pairing === null) continue
    pairings.push({ ...pairing, id: '' })
    actions.push({ kind: 'pair', pairing })
  }
  return actions
}

function proposePairing(group: FailoverGroup, facts: PairingFacts): Omit<Pairing, 'id'> | null {
  const { view, epoch } = facts
  const primary = machineNamed(view, group.machine)
  if (!primary?.alive || !mayUseStandby(group, facts)) return null
  if (group.volumes.some((volume) => isBeingReplaced(volume) || awaitsRecovery(volume, view))) return null

  const preferences = [
    // If the standby's loss also takes the quorum, nobody can end the pairing, and the fence stops the app.
    (name: string) => keepsQuorumWithout(name, view),
    // The machine that the volumes came from needs only the changes since then.
    (name: string) => name === group.volumes[0]?.record?.cameFrom,
  ]
  const usable: readonly string[] = judgeStandbys(group, facts).usable
  const [name = ''] = preferences.reduce((remaining, test) => preferring(remaining, test), usable)
  const standby = machineNamed(view, name)
  if (standby === null) return null

  return {
    cluster: view.cluster,
    epoch,
    primary: { id: primary.id, name: primary.name },
    standby: { id: standby.id, name: standby.name },
    volumes: group.volumes.map(({ claim, path }) => ({ claim, path })),
    pauseMs: pauseLimitOf(group),
    move: null,
  }
}

/** Whether the other servers are a majority, if all of them run. */
function keepsQuorumWithout(machine: string, { machines }: ClusterView): boolean {
  const servers = machines.filter(({ isServer }) => isServer)
  return 2 * servers.filter(({ name }) => name !== machine).length > servers.length
}

/** A pairing's fence can stop the app, so a group has one only if a failover or a drain could use it (rule 40). */
const mayUseStandby = (group: FailoverGroup, { view, failoverAfterMs }: PairingFacts): boolean =>
  failoverAfterMs > 0 &&
  group.obstacle === null &&
  (group.isCordoned || keepsQuorumWithout(group.machine, view))

export const pairingOf = ({ volumes }: FailoverGroup, { pairings }: PairingFacts): Pairing | undefined =>
  pairings.find((pairing) => volumes.some((volume) => isPaired(pairing, volume)))

/** A standby whose copy cannot be updated is judged like any other machine, so that a full one is replaced. */
function standbyTransfer(group: FailoverGroup, machine: string, facts: PairingFacts): Transfer {
  const pairing = pairingOf(group, facts)
  const report = facts.reports.get(pairing?.id ?? '')
  const hasCopy = pairing?.standby.name === machine && (report?.error == null || report.isProtected)
  return { volumes: group.volumes, isStandby: true, hasCopy }
}

export const judgeStandbys = (group: FailoverGroup, facts: PairingFacts): ReturnType<typeof judgeTargets> =>
  judgeTargets(group.volumes, (machine) => standbyTransfer(group, machine, facts), facts)

/** Says why the group could not move to this standby now. */
export const findStandbyObstacle = (
  group: FailoverGroup,
  { standby }: Pairing,
  facts: PairingFacts,
): TargetObstacle | null =>
  group.obstacle ?? findTargetObstacle(standbyTransfer(group, standby.name, facts), standby.name, facts)

/** Whether the other machines must be judged too, because the group lacks a usable standby. */
export function needsStandby(group: FailoverGroup, facts: PairingFacts): boolean {
  if (group.obstacle !== null || facts.failoverAfterMs === 0) return false
  const pairing = pairingOf(group, facts)
  return pairing === undefined || findStandbyObstacle(group, pairing, facts) !== null
}

function actionForPairing(pairing: Pairing, facts: LeaderFacts): PairingAction | null {
  const { view } = facts
  const end = (reason: string): PairingAction => ({ kind: 'end', pairing, reason })
  if (pairing.epoch < facts.epoch || pairing.cluster !== view.cluster)
    return end('the datastore was restored')
  if (pairing.epoch > facts.epoch) return null

  const volumes = facts.volumes.filter((volume) =>
    pairing.volumes.some(({ claim, path }) => claim === volume.claim && path === volume.path),
  )
  const remaining = volumes.filter(({ machine }) => machine === pairing.primary.name)
  const isPrimaryAlive = isMemberAlive(view, pairing.primary.id)
  const isLostPrimary = facts.lost.has(pairing.primary.id)

  if (volumes.some(isBeingReplaced)) {
    return pairing.move === null && isPrimaryAlive ? end('a restore or move has begun') : null
  }
  if (remaining.length === 0) return end('its volumes have left the machine')
  if (!view.machines.some(({ id }) => id === pairing.standby.id))
    return end('the standby has left the cluster')

  // A failover that a stored pairing shows as partly done must be completed from the same copy.
  if (pairing.move === 'failover' && remaining.length < volumes.length) {
    return isMemberAlive(view, pairing.standby.id) ? { kind: 'failover', pairing, volumes: remaining } : null
  }
  if (pairing.move !== null && isPrimaryAlive) return end('the move to the standby has failed')

  const group = groupOf(pairing, facts.groups)
  if (group === null || remaining.length < pairing.volumes.length) return end('its claims have changed')
  if (facts.failoverAfterMs === 0) return end('failover is disabled')

  const obstacle = findStandbyObstacle(group, pairing, facts)
  if (!isPrimaryAlive) {
    // The standby may have the only recent data, so the pairing stays even if the pod cannot run there now.
    if (facts.abandoned.has(pairing.id)) return end('the standby’s copy is outdated')
    return isLostPrimary && obstacle === null ? { kind: 'failover', pairing, volumes: remaining } : null
  }

  if (pauseLimitOf(group) !== pairing.pauseMs) return end('its annotations have changed')
  if (!mayUseStandby(group, facts)) return end('its volumes could not fail over')
  if (obstacle !== null) {
    // A standby that has not answered may be fine, so it is replaced only if a drain is waiting and another is usable.
    const isKept = obstacle.isUnknown && !(group.isCordoned && judgeStandbys(group, facts).usable.length > 0)
    return isKept ? null : end(`the standby is unusable: ${obstacle.message}`)
  }

  // The volumes follow pods that have been evicted, so a handover cannot go around a disruption budget or rule 28.
  const mustLeave =
    group.isCordoned && !group.hasRunningPod && (group.hasPods || facts.draining === group.machine)
  return mustLeave && facts.reports.get(pairing.id)?.isProtected
    ? { kind: 'handover', pairing, volumes: remaining }
    : null
}

/**
 * Returns the group with exactly the pairing's claims, or null. Claims without pods have unknown groups, so they are
 * taken to belong together still.
 */
export function groupOf(pairing: Pairing, groups: readonly FailoverGroup[]): FailoverGroup | null {
  const overlapping = groups.filter(({ volumes }) => volumes.some((volume) => isPaired(pairing, volume)))
  const volumes = overlapping.flatMap((group) => group.volumes)
  const [first] = overlapping
  if (first === undefined || volumes.length !== pairing.volumes.length) return null
  if (!volumes.every((volume) => isPaired(pairing, volume))) return null
  return overlapping.length === 1 || overlapping.every(({ hasPods }) => !hasPods)
    ? { ...first, volumes }
    : null
}

/**
 * Lists the claims that a machine's drain waits for: before their pods are evicted, until the standby's copy is current,
 * and afterwards until they have moved. A claim that has nowhere to go is not listed.
 */
export function leavingClaims(machine: string, facts: PairingFacts): string[] {
  const isReadyForEviction = (group: FailoverGroup): boolean =>
    group.hasRunningPod &&
    !needsStandby(group, facts) &&
    facts.reports.get(pairingOf(group, facts)?.id ?? '')?.isProtected === true

  const moving = facts.pairings.filter(({ primary, move }) => primary.name === machine && move !== null)
  const awaited = facts.groups.filter(
    (group) =>
      group.machine === machine &&
      mayUseStandby(group, facts) &&
      judgeStandbys(group, facts).usable.length > 0 &&
      !isReadyForEviction(group),
  )
  return [...new Set([...moving, ...awaited].flatMap(({ volumes }) => volumes.map(({ claim }) => claim)))]
}
