/** Decides when the leader pairs volumes with a standby, and when it moves them there (rules 40 to 42). */

import type { FailoverGroup } from './failover-groups.ts'
import type { Pairing, PairingMove, PrimaryReport } from './pairing.ts'
import { awaitsRecovery, type ClusterView, type LocalVolume, type Machine, machineNamed } from './record.ts'

/** How long the leader must miss a primary. After a network outage, this gives the primary time to reconnect. */
const LOST_AFTER_MS = 15_000
/** The same for a primary that holds the disruption lock. It probably reboots, and returns with the newest writes. */
const LOCK_HOLDER_LOST_AFTER_MS = 10 * 60_000

export interface PairingFacts {
  readonly view: ClusterView
  readonly epoch: number
  /** The setting `failover_after`. It is 0 if failover is disabled. */
  readonly failoverAfterMs: number
  readonly pairings: readonly Pairing[]
  readonly volumes: readonly LocalVolume[]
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
  | { readonly kind: 'pair'; readonly group: FailoverGroup; readonly standby: Machine }
  | { readonly kind: 'end'; readonly pairing: Pairing; readonly reason: string }
  /** Moves the volumes from the standby's copy. A failover begins only if the standby agrees. */
  | { readonly kind: PairingMove; readonly pairing: Pairing; readonly volumes: readonly LocalVolume[] }
  /** Completes a handover that has failed for some of its volumes, with ordinary moves. */
  | { readonly kind: 'move'; readonly pairing: Pairing; readonly volumes: readonly LocalVolume[] }

export const isLost = (unreachableMs: number, failoverAfterMs: number, holdsLock: boolean): boolean =>
  unreachableMs >= Math.max(failoverAfterMs, holdsLock ? LOCK_HOLDER_LOST_AFTER_MS : LOST_AFTER_MS)

export const isMemberAlive = ({ machines }: ClusterView, id: string): boolean =>
  machines.some((machine) => machine.id === id && machine.alive)

/** Whether a restore or move is running. A backup gives way to a failover. */
export const isBeingReplaced = ({ record }: LocalVolume): boolean =>
  record?.order != null && record.order.kind !== 'save'

export const isPaired = (pairing: Pairing, { claim }: LocalVolume): boolean =>
  pairing.volumes.some((volume) => volume.claim === claim)

export const pauseLimitOf = ({ volumes }: FailoverGroup): number =>
  Math.max(...volumes.map(({ policy }) => policy.standbyPauseMs ?? 0))

export function nextPairingActions(facts: LeaderFacts): PairingAction[] {
  const { pairings, groups } = facts
  const unpaired = groups.filter(({ volumes }) =>
    volumes.every((volume) => !pairings.some((pairing) => isPaired(pairing, volume))),
  )
  return [
    ...pairings.map((pairing) => actionForPairing(pairing, facts)),
    ...unpaired.map((group) => actionForUnpaired(group, facts)),
  ].filter((action) => action !== null)
}

function actionForUnpaired(group: FailoverGroup, facts: PairingFacts): PairingAction | null {
  const { view } = facts
  if (facts.failoverAfterMs === 0 || group.obstacle !== null) return null
  if (!machineNamed(view, group.machine)?.alive) return null
  if (group.volumes.some((volume) => isBeingReplaced(volume) || awaitsRecovery(volume, view))) return null

  const candidates = usableStandbys(group, facts)
  // The machine that the volumes came from needs only the changes since then.
  const standby = candidates.find(({ name }) => name === group.volumes[0]?.record?.cameFrom) ?? candidates[0]
  return standby === undefined ? null : { kind: 'pair', group, standby }
}

/** Lists the machines that could take the group's volumes now, best first. */
export function usableStandbys(group: FailoverGroup, { view, volumes, pairings }: PairingFacts): Machine[] {
  const paths = group.volumes.map(({ path }) => path)
  const otherPairings = pairings.filter(
    (pairing) => !group.volumes.some((volume) => isPaired(pairing, volume)),
  )
  // Hand-written volumes often have the same path on different machines.
  const takenMachines = [
    ...volumes.filter(({ path }) => paths.includes(path)).map(({ machine }) => machine),
    ...otherPairings
      .filter((pairing) => pairing.volumes.some(({ path }) => paths.includes(path)))
      .map(({ standby }) => standby.name),
  ]

  return group.candidates
    .filter((name) => !takenMachines.includes(name))
    .flatMap((name) => machineNamed(view, name) ?? [])
    .filter(({ alive }) => alive)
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

  if (pairing.move !== null && remaining.length < volumes.length) {
    if (!isMemberAlive(view, pairing.standby.id)) return null
    if (pairing.move === 'failover') return { kind: 'failover', pairing, volumes: remaining }
    // The standby's copies are older than the volumes that have already moved, so a failover would mix two states.
    return isPrimaryAlive ? { kind: 'move', pairing, volumes: remaining } : null
  }
  if (pairing.move !== null && isPrimaryAlive) return end('the move to the standby has failed')

  const group = groupOf(pairing, facts.groups)
  if (group === null || remaining.length < pairing.volumes.length) return end('its claims have changed')
  if (facts.failoverAfterMs === 0) return end('failover is disabled')

  const standbys = usableStandbys(group, facts)
  const canMove = group.obstacle === null && standbys.some(({ id }) => id === pairing.standby.id)
  if (!isPrimaryAlive) {
    // The standby may have the only recent data, so the pairing stays even if the pod cannot run there now.
    if (facts.abandoned.has(pairing.id)) return end('the standby’s copy is outdated')
    return isLostPrimary && canMove ? { kind: 'failover', pairing, volumes: remaining } : null
  }

  if (pauseLimitOf(group) !== pairing.pauseMs) return end('its annotations have changed')
  if (!canMove) return standbys.length > 0 && group.obstacle === null ? end('the standby is unusable') : null

  // A pod that kubectl has evicted from a cordoned Node can only start once its volumes have moved.
  const isEvicted = group.isCordoned && group.hasPods && !group.hasRunningPod
  const mustLeave = isEvicted || facts.draining === pairing.primary.name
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

/** Lists the claims that are about to leave a draining machine. A claim that has nowhere to go is not listed. */
export function leavingClaims(machine: string, facts: PairingFacts): string[] {
  if (facts.failoverAfterMs === 0) return []

  const moving = facts.pairings.filter(({ primary, move }) => primary.name === machine && move !== null)
  const movable = facts.groups.filter(
    (group) =>
      group.machine === machine && group.obstacle === null && usableStandbys(group, facts).length > 0,
  )
  return [...new Set([...moving, ...movable].flatMap(({ volumes }) => volumes.map(({ claim }) => claim)))]
}
