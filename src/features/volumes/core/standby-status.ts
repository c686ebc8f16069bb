/** Describes whether each claim with the failover annotation would survive the loss of its machine. */

import { durationText } from '../../../core/base/duration-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { StandbyStatus } from '../../../core/status/apps/standbys.ts'
import type { FailoverGroup } from './failover-groups.ts'
import type { Pairing } from './pairing.ts'
import {
  findStandbyObstacle,
  groupOf,
  isMemberAlive,
  isPaired,
  judgeStandbys,
  type PairingFacts,
} from './pairing-actions.ts'
import { type ClusterView, isAlive, type LocalVolume, type Reason } from './record.ts'

/** A risk without a hint passes by itself, so it raises no problem. */
type Risk = Reason | { readonly message: string; readonly hint: null }

const passing = (message: string): Risk => ({ message, hint: null })

interface JudgedVolume {
  readonly volume: LocalVolume
  readonly pairing: Pairing | undefined
  readonly risk: Risk | null
}

function judgeVolumes(facts: PairingFacts): JudgedVolume[] {
  return facts.groups.flatMap((group) =>
    group.volumes.map((volume) => {
      const pairing = facts.pairings.find(
        (candidate) => candidate.epoch === facts.epoch && isPaired(candidate, volume),
      )
      return { volume, pairing, risk: findRisk(group, pairing, facts) }
    }),
  )
}

export const standbyStatuses = (facts: PairingFacts): StandbyStatus[] =>
  judgeVolumes(facts).map(({ volume, pairing, risk }) => ({
    claim: volume.claim,
    standby: pairing?.standby.name ?? null,
    copyAgeMs: facts.reports.get(pairing?.id ?? '')?.copyAgeMs ?? null,
    risk: risk?.message ?? null,
    transition: findTransition(volume, pairing, facts),
  }))

/** Only the leader learns that a standby refuses a failover, so before a failover begins this says what it depends on. */
function findTransition(
  volume: LocalVolume,
  pairing: Pairing | undefined,
  facts: PairingFacts,
): string | undefined {
  if (pairing === undefined || facts.failoverAfterMs === 0) return undefined
  const { primary, standby, move } = pairing
  if (move !== null) return `is ${move === 'failover' ? 'failing over' : 'moving'} to ${standby.name}`

  const isExpected =
    !isMemberAlive(facts.view, primary.id) && whyStillDown(volume, pairing, facts, new Map()) === null
  return isExpected && !volume.record?.order
    ? `is waiting to fail over to ${standby.name}, if ${primary.name} stays unreachable and the copy is current`
    : undefined
}

function findRisk(group: FailoverGroup, pairing: Pairing | undefined, facts: PairingFacts): Risk | null {
  const { view } = facts
  if (facts.failoverAfterMs === 0) {
    return { message: 'failover is disabled', hint: 'run `muster config set failover_after 6s`' }
  }
  if (pairing?.move) return passing(`it is being moved to ${pairing.standby.name}`)
  if (group.obstacle !== null) return group.obstacle
  if (!isAlive(view, group.machine)) return passing(`${group.machine} is unreachable`)

  const { obstacle } = judgeStandbys(group, facts)
  if (obstacle !== null) return obstacle.isUnknown ? passing(obstacle.message) : obstacle
  if (!survivesLossOf(group.machine, view)) {
    return {
      message: `without ${group.machine}, too few servers would be left for a failover`,
      hint: view.machines.some(({ isServer, alive }) => isServer && !alive)
        ? 'bring the unreachable server back, or replace it'
        : 'run three servers, or move the volume to an agent',
    }
  }

  if (pairing === undefined || groupOf(pairing, facts.groups) === null)
    return passing('it has no standby yet')
  const standbyObstacle = findStandbyObstacle(group, pairing, facts)
  return standbyObstacle === null
    ? findCopyRisk(pairing, facts)
    : passing(`its standby ${standbyObstacle.message}`)
}

function findCopyRisk({ id, primary, standby }: Pairing, { reports }: PairingFacts): Risk | null {
  const report = reports.get(id)
  if (report === undefined) return passing(`${primary.name} has not reported the state of the copy`)
  if (report.isProtected) return null

  if (report.error !== null) {
    return {
      message: `the copy on ${standby.name} cannot be updated: ${report.error}`,
      hint: 'see docs/volume-failover.md#if-a-claim-is-at-risk',
    }
  }
  if (report.copyAgeMs === null) return passing(`the copy on ${standby.name} is not complete yet`)
  return {
    message: `the copy on ${standby.name} is ${durationText(report.copyAgeMs)} old`,
    hint: 'the app writes more than the disks or the network can copy; see docs/volume-failover.md#if-a-claim-is-at-risk',
  }
}

export function survivesLossOf(machine: string, { machines }: ClusterView): boolean {
  const servers = machines.filter(({ isServer }) => isServer)
  return 2 * servers.filter(({ name, alive }) => alive && name !== machine).length > servers.length
}

/**
 * @param lost the IDs of the machines that the leader has missed for long enough
 * @param refusals why the failover of a pairing has not begun or has failed, by the pairing's ID
 */
export function standbyProblems(
  facts: PairingFacts,
  lost: ReadonlySet<string>,
  refusals: ReadonlyMap<string, string>,
): HostProblem[] {
  const { view } = facts
  const problems: HostProblem[] = []
  for (const { volume, pairing, risk } of judgeVolumes(facts)) {
    const { claim, machine } = volume
    const owner = view.machines.find(({ name }) => name === machine)

    if (owner !== undefined && !lost.has(owner.id)) {
      if (risk?.hint == null) continue
      problems.push({
        code: `volume.no-failover.${claim}`,
        message: `${claim} would not fail over if ${machine} failed: ${risk.message}`,
        hint: risk.hint,
      })
      continue
    }

    const reason = whyStillDown(volume, pairing, facts, refusals)
    if (reason === null) continue
    problems.push({
      code: `volume.stranded.${claim}`,
      message: `${machine} is unreachable, and muster cannot fail ${claim} over: ${reason}`,
      hint: `bring ${machine} back, which has the newest data. Otherwise run \`muster volume restore ${claim}\`, with --from if \`muster volume list --set-aside\` shows a copy that is newer than the backup`,
    })
  }
  return problems
}

/** Returns null while a failover or a restore is on its way. */
function whyStillDown(
  volume: LocalVolume,
  pairing: Pairing | undefined,
  facts: PairingFacts,
  refusals: ReadonlyMap<string, string>,
): string | null {
  if (volume.record?.order?.kind === 'restore') return null
  if (pairing === undefined) return 'it has no standby with a current copy'

  const { id, standby, move } = pairing
  if (!isMemberAlive(facts.view, standby.id)) return `its standby ${standby.name} is unreachable too`
  if (refusals.has(id)) return refusals.get(id) ?? null
  if (move === 'failover' || volume.record?.order?.kind === 'move') return null

  const group = groupOf(pairing, facts.groups)
  if (group === null) return 'its claims have changed'
  const obstacle = findStandbyObstacle(group, pairing, facts)
  return obstacle?.message ?? null
}
