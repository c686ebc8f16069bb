/** The interface of simulated host components, and the simulated mesh with its paths to peers. */

import type { HostProblem } from '../../src/core/base/problem.ts'
import type { MeshSpec, ObservedMeshState } from '../../src/core/plan/specs.ts'
import type { World } from '../engine/world.ts'
import { FOUND, type Known, type Machine, type MeshPart, PEER, UNKNOWN } from './machine.ts'

const INTERFACE_MS = [20, 60, 60, 400] as const
const POLL_INTERVAL_MS = 1_000

const COMMAND_FAILED: HostProblem = {
  code: 'mesh.failed',
  message: 'wg set muster0 failed',
  hint: 'it is tried again',
}

/** Simulates kernel WireGuard, whose interface survives a daemon restart but not a reboot. */
export function createMeshPart(world: World, machine: Machine): MeshPart {
  let order: MeshSpec | null = null
  /** The configuration in effect, which is outdated while commands hang or fail. */
  let applied: MeshSpec | null = null
  let isUp = false
  let isLost = false
  let hangs = false
  let fails = false
  let mute = false
  let isPolling = false
  let lastReport: ObservedMeshState | null = null
  /** These tables are indexed by machine, and rebuilt when the configuration or a machine's address changes. */
  let indexedAt = -1
  let known: Known[] = []
  let places: (number | null)[] = []
  /** The paths, as of the value `lookedAt` of the global mesh change counter. */
  let paths: ('direct' | 'none')[] = []
  let lookedAt = -1

  const changed = (): void => {
    world.meshes.changes += 1
    world.meshes.changedAt[machine.index] = world.meshes.changes
  }

  const indexPeers = (): void => {
    if (indexedAt === world.moves || order === null) return
    indexedAt = world.moves
    lookedAt = -1
    paths = []
    const peers = new Map(applied?.peers.map((peer) => [peer.id, peer]))
    known = world.machines.map(({ keys, endpoint }) => {
      const peer = peers.get(keys.id)
      if (peer === undefined) return UNKNOWN
      return peer.endpoints.includes(endpoint) ? FOUND : PEER
    })
    places = order.peers.map(({ id }) => world.machineOf(id)?.index ?? null)
  }

  const knows = (index: number): Known => {
    if (order === null) return UNKNOWN
    indexPeers()
    return known[index] ?? UNKNOWN
  }

  const pathTo = (place: number | null): 'direct' | 'none' => {
    if (place === null || !world.network.canExchangePackets(machine.index, place)) return 'none'
    const mesh = world.machines[place]?.mesh
    if (mesh === undefined || !mesh.isUp() || known[place] === UNKNOWN) return 'none'
    // A path exists if at least one side knows the other's address.
    const theirs = mesh.knows(machine.index)
    return theirs === FOUND || (theirs === PEER && known[place] === FOUND) ? 'direct' : 'none'
  }

  const report = (): void => {
    if (order === null || machine.state === null || mute || hangs) return
    indexPeers()
    const { peers } = order
    const before = lastReport
    const up = isUp && applied?.address === order.address
    const { changes, changedAt, cutAt } = world.meshes
    // Recompute a path only if one of its ends or a partition has changed.
    const isNew = (at: number | undefined): boolean => (at ?? 0) > lookedAt
    const isAllNew = isNew(cutAt) || isNew(changedAt[machine.index])
    places.forEach((place, i) => {
      if (isAllNew || isNew(changedAt[place ?? -1])) paths[i] = up ? pathTo(place) : 'none'
    })
    lookedAt = changes
    if (
      before?.up === up &&
      before.problems.length > 0 === fails &&
      before.peers.length === peers.length &&
      before.peers.every(({ id, path }, i) => path === paths[i] && id === peers[i]?.id)
    )
      return
    const problems = fails ? [COMMAND_FAILED] : []
    lastReport = { up, peers: peers.map(({ id }, i) => ({ id, path: paths[i] ?? 'none' })), problems }
    machine.handle({ kind: 'mesh', observed: lastReport })
  }

  const pollAgain = (): void => {
    if (isPolling) return
    isPolling = true
    world.at(world.now + POLL_INTERVAL_MS, () => {
      isPolling = false
      if (order === null || machine.state === null) return
      report()
      pollAgain()
    })
  }

  const bringUp = (): void => {
    world.at(world.now + world.random.pick(INTERFACE_MS), () => {
      if (order === null || isLost || hangs || fails || machine.state === null) return
      isUp = true
      changed()
      report()
    })
  }

  const apply = (): void => {
    if (order === null || hangs || fails) {
      report()
      return
    }
    applied = order
    indexedAt = -1
    changed()
    bringUp()
  }

  return {
    started: () => undefined,
    stopped: (power) => {
      if (power) isUp = false
      order = null
      applied = null
      lastReport = null
      changed()
    },
    wiped: () => {
      isUp = false
      changed()
    },
    lose: (now) => {
      isLost = now
      if (now) isUp = false
      else bringUp()
      changed()
      report()
    },
    hang: (now) => {
      hangs = now
      if (!now) apply()
    },
    fail: (now) => {
      fails = now
      apply()
    },
    mute: (now) => {
      mute = now
      if (!now) report()
    },
    muted: () => mute || hangs,
    order: (effect) => {
      order = effect.spec
      indexedAt = -1
      changed()
      apply()
      pollAgain()
    },
    get reportedProblems() {
      return lastReport?.problems ?? []
    },
    address: () => (isUp ? (applied?.address ?? null) : null),
    isUp: () => isUp,
    isReportedUp: () => lastReport?.up === true,
    knows,
  }
}
