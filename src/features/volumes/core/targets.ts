/**
 * Decides whether a machine can take a set of volumes (rule 43 of docs/protocol.md). Restores, moves, recoveries,
 * standbys, handovers and failovers all ask {@link findTargetObstacle}.
 */

import { compareText } from '../../../core/base/ids.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import type { Pairing } from './pairing.ts'
import { type MachinePaths, overlaps, type PathState } from './path-state.ts'
import { type GroupNode, type GroupPod, missingImages, selectMovingPods, usersOf } from './pods.ts'
import {
  awaitsRecovery,
  type ClusterView,
  isAlive,
  type LocalVolume,
  machineNamed,
  type Reason,
} from './record.ts'
import { schedulingObstacle } from './scheduling.ts'

/** The directory of a bound volume of any kind. */
export interface ClaimedDirectory {
  readonly claim: string
  /** Null if the volume is not tied to a machine, so that it may be used on each. */
  readonly machine: string | null
  readonly path: string
}

export interface TargetFacts {
  readonly view: ClusterView
  readonly volumes: readonly LocalVolume[]
  readonly directories: readonly ClaimedDirectory[]
  readonly pairings: readonly Pairing[]
  readonly pods: readonly GroupPod[]
  readonly nodes: readonly GroupNode[]
  /** The answers of the machines that were asked about their {@link pathsToInspect}, by name. */
  readonly paths: ReadonlyMap<string, MachinePaths>
}

export interface Transfer {
  readonly volumes: readonly LocalVolume[]
  /** True if the machine is to keep a standby copy, from which the pods must start without an operator. */
  readonly isStandby: boolean
  /** True if the machine's standby copy is being kept up to date, and so needs no further space. */
  readonly hasCopy?: boolean
  /** The disk space that each claim needs. The default is the size of its last backup. */
  readonly sizes?: ReadonlyMap<string, number> | undefined
}

export interface TargetObstacle extends Reason {
  /** True if the machine has not answered. That stops a transfer, but is no reason to change a standby. */
  readonly isUnknown?: boolean
}

/** Says why the machine cannot take the volumes, in a message that starts with its name. Returns null if it can. */
export function findTargetObstacle(
  transfer: Transfer,
  machine: string,
  facts: TargetFacts,
): TargetObstacle | null {
  const { volumes } = transfer
  const podObstacle = isAlive(facts.view, machine)
    ? findPodObstacle(transfer, machine, facts)
    : 'is unreachable'
  if (podObstacle !== null) {
    return {
      message: `${machine} ${podObstacle}`,
      hint: 'add or repair a machine, or change the requirements of the pods',
    }
  }

  const overlap = findOverlap(volumes, machine, facts)
  if (overlap !== null) return overlap

  const states = facts.paths.get(machine) ?? { error: { message: 'it was not asked', hint: 'try again' } }
  if ('error' in states) {
    return {
      message: `${machine} has not reported its disks: ${states.error.message}`,
      hint: states.error.hint,
      isUnknown: true,
    }
  }
  const obstacle =
    findDeviceObstacle(volumes, machine, states, facts) ?? findDiskObstacle(transfer, machine, states, facts)
  return obstacle && { ...obstacle, message: `${machine} ${obstacle.message}` }
}

/** Judges the machines that do not have all of the volumes. Those that have the pods' images come first. */
export function judgeTargets(
  volumes: readonly LocalVolume[],
  transferTo: (machine: string) => Transfer,
  facts: TargetFacts,
): { readonly usable: string[]; readonly obstacle: TargetObstacle | null } {
  const pods = movingPodsOf(volumes, facts)
  const verdicts = facts.nodes
    .filter(({ name }) => arrivingOn(name, volumes).length > 0)
    .map((node) => ({
      name: node.name,
      obstacle: findTargetObstacle(transferTo(node.name), node.name, facts),
      missingCount: missingImages(pods, node).length,
    }))
    .sort((a, b) => a.missingCount - b.missingCount || compareText(a.name, b.name))

  const usable = verdicts.flatMap(({ name, obstacle }) => (obstacle === null ? name : []))
  if (usable.length > 0) return { usable, obstacle: null }

  const obstacles = verdicts.flatMap(({ obstacle }) => obstacle ?? [])
  const reasons = joinNames([...new Set(obstacles.map(({ message }) => message))])
  return {
    usable,
    obstacle: {
      message: `no other machine can take the volume${reasons && `: ${reasons}`}`.slice(0, 1_000),
      hint: obstacles[0]?.hint ?? 'add a machine on which the pod may run',
      isUnknown: obstacles.some(({ isUnknown }) => isUnknown),
    },
  }
}

/** Lists the paths whose states {@link findTargetObstacle} needs from a machine. */
export function pathsToInspect(
  volumes: readonly LocalVolume[],
  machine: string,
  facts: Omit<TargetFacts, 'paths'>,
): string[] {
  const paths = [...volumes, ...directoriesOn(machine, facts)].map(({ path }) => path)
  return [...new Set([...paths, ...usersOf(volumes, facts.pods).flatMap(({ hostPaths }) => hostPaths)])]
}

const movingPodsOf = (volumes: readonly LocalVolume[], { pods }: TargetFacts): GroupPod[] =>
  selectMovingPods(usersOf(volumes, pods))

const arrivingOn = (machine: string, volumes: readonly LocalVolume[]): LocalVolume[] =>
  volumes.filter((volume) => volume.machine !== machine)

const hasClaim = (volumes: readonly { readonly claim: string }[], claim: string): boolean =>
  volumes.some((volume) => volume.claim === claim)

function statesOn(machine: string, { paths }: TargetFacts): ReadonlyMap<string, PathState> | null {
  const states = paths.get(machine)
  return states === undefined || 'error' in states ? null : states
}

function findPodObstacle(
  { volumes, isStandby }: Transfer,
  machine: string,
  facts: TargetFacts,
): string | null {
  const nodes = new Map(facts.nodes.map((node) => [node.name, node]))
  const node = nodes.get(machine)
  if (!node?.isReady) return 'is not ready'
  // A restore in place does not change where the pods can run.
  if (arrivingOn(machine, volumes).length === 0) return null

  const pods = movingPodsOf(volumes, facts)
  if (isStandby) {
    // Neither the images nor the files of a database need to work on another architecture.
    const architecture = nodes.get(volumes[0]?.machine ?? '')?.architecture ?? node.architecture
    if (node.architecture !== architecture) return 'has another CPU architecture'
    const unavailable = missingImages(pods, node).find(({ policy }) => policy === 'Never')
    if (unavailable !== undefined) return `lacks the image ${unavailable.name}`
  }

  const expected = findExpectedVolumes(volumes, machine, facts)
  const moving = new Set(usersOf([...volumes, ...expected], facts.pods))
  const staying = facts.pods.filter((pod) => pod.machine !== null && !moving.has(pod))
  const expectedPods = movingPodsOf(expected, facts).map((pod) => ({ ...pod, machine }))
  return schedulingObstacle(pods, node, { nodes, pods: [...staying, ...expectedPods] })
}

/**
 * Lists the other volumes whose pods need room on the machine: those that are on their way there, and those for which it
 * is the standby and that would leave the same machine. Of two pairings, the earlier one has the room.
 */
function findExpectedVolumes(
  volumes: readonly LocalVolume[],
  machine: string,
  { volumes: allVolumes, pairings }: TargetFacts,
): LocalVolume[] {
  const promises = pairings.filter(
    ({ primary, standby }) =>
      standby.name === machine && volumes.some((volume) => volume.machine === primary.name),
  )
  const ownIndex = promises.findIndex((pairing) =>
    pairing.volumes.some(({ claim }) => hasClaim(volumes, claim)),
  )
  const promised = (ownIndex === -1 ? promises : promises.slice(0, ownIndex)).flatMap(
    (pairing) => pairing.volumes,
  )

  return arrivingOn(machine, allVolumes).filter(
    ({ claim, record }) =>
      !hasClaim(volumes, claim) && (record?.order?.to === machine || hasClaim(promised, claim)),
  )
}

/** Lists the directories that volumes use on a machine, or will use after a running job or a failover. */
function directoriesOn(
  name: string,
  { directories, pairings }: Pick<TargetFacts, 'directories' | 'pairings'>,
): Omit<ClaimedDirectory, 'machine'>[] {
  return [
    ...directories.filter(({ machine }) => (machine ?? name) === name),
    ...pairings.flatMap(({ standby, volumes }) => (standby.name === name ? volumes : [])),
  ]
}

/** A transfer replaces the directory on the target, and sets the directory on the source aside. */
function findOverlap(volumes: readonly LocalVolume[], target: string, facts: TargetFacts): Reason | null {
  for (const { claim, path, machine: source } of volumes) {
    for (const machine of [source, target].filter((name) => machineNamed(facts.view, name) !== null)) {
      const directories =
        machine === source
          ? directoriesOn(machine, { ...facts, pairings: [] })
          : [...directoriesOn(machine, facts), ...volumes]
      const other = directories.find(
        (directory) => directory.claim !== claim && overlaps(path, directory.path, statesOn(machine, facts)),
      )
      if (other === undefined) continue

      return {
        message: `${machine} uses ${other.path} for the volume of ${other.claim}, which overlaps ${path} of ${claim}`,
        hint:
          machine === source
            ? 'give each volume a directory of its own, or copy files back with `muster volume get`'
            : 'choose another machine, or give each volume a directory of its own',
      }
    }
  }
  return null
}

function findDeviceObstacle(
  volumes: readonly LocalVolume[],
  machine: string,
  states: ReadonlyMap<string, PathState>,
  facts: TargetFacts,
): Reason | null {
  const missing = movingPodsOf(arrivingOn(machine, volumes), facts)
    .flatMap(({ hostPaths }) => hostPaths)
    .find((path) => !states.get(path)?.exists)
  return missing === undefined
    ? null
    : {
        message: `lacks ${missing}, which the pod mounts`,
        hint: 'attach that device to another machine too, or remove it from the pod',
      }
}

function findDiskObstacle(
  transfer: Transfer,
  machine: string,
  states: ReadonlyMap<string, PathState>,
  facts: TargetFacts,
): Reason | null {
  const { volumes, isStandby, hasCopy, sizes } = transfer
  const neededBytes = new Map<string, number>()

  for (const volume of volumes) {
    const { claim, path, record } = volume
    const state = states.get(path)
    if (state === undefined) return { message: `has not reported ${path}`, hint: 'try again' }
    if (state.diskError !== null) {
      return { ...state.diskError, message: `cannot keep ${claim}, because ${state.diskError.message}` }
    }
    if (!state.isEncrypted && needsEncryption(volume, transfer, facts)) {
      return {
        message: `would store ${claim} unencrypted`,
        hint: 'add a machine with an encrypted disk, or choose one',
      }
    }

    // A restore in place can free the space of the volume's mirror, so only the machine itself can tell.
    if (volume.machine === machine || hasCopy) continue
    const size = sizes?.get(claim) ?? record?.backup?.diskBytes ?? 0
    const bytes = neededBytes.getOrInsert(state.device, 0) + (isStandby && state.hasStandbyCopy ? 0 : size)
    neededBytes.set(state.device, bytes)
    if (bytes > state.room[isStandby ? 'backup' : 'restore']) {
      return { message: `has too little disk space for ${claim}`, hint: 'free up space on that disk' }
    }
  }
  return null
}

/** The volume's machine knows whether the volume is encrypted. If it does not answer, the last backup tells. */
function needsEncryption(volume: LocalVolume, { hasCopy }: Transfer, facts: TargetFacts): boolean {
  const { machine, path, record } = volume
  const isRecovery = awaitsRecovery(volume, facts.view)
  const source = statesOn(machine, facts)?.get(path)
  if (source?.diskError === null && !isRecovery) return source.isEncrypted
  if (hasCopy) return false

  // A recovery or a drill may use machines without encryption. Without a record, any encrypted disk suggests a need.
  const isAvailable = facts.paths.keys().some((name) => statesOn(name, facts)?.get(path)?.isEncrypted)
  const wasEncrypted = record?.backup?.isEncrypted ?? isAvailable
  return wasEncrypted && (isAvailable || !isRecovery)
}
