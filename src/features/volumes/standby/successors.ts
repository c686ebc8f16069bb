/** Finds out, on a server, whether newer data exists than that of a machine's standby copies (core/standby-copies.ts). */

import type { BackupServer } from '../backup-server/backup-server.ts'
import { isBeingReplaced, isPaired } from '../core/pairing-actions.ts'
import type { LocalVolume, Machine } from '../core/record.ts'
import { hasSuccessor, type Successor } from '../core/standby-copies.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import { callBriefly } from './observe.ts'

/** Returns, for each path, the directories that their machines confirm now. A machine that cannot do so is left out. */
export async function findSuccessors(server: BackupServer, paths: readonly string[]): Promise<Successor[][]> {
  const { pairings } = await readPairings(server.api)
  const { volumes } = await readInventory(server.api)
  const placed = [...(await server.placements.local()).values()].flatMap((placement) => [
    placement,
    ...placement.former,
  ])

  const awaitsStandby = async (volume: LocalVolume): Promise<boolean> => {
    if (!volume.policy.hasFailover || isBeingReplaced(volume)) return false
    const id = pairings.find((pairing) => isPaired(pairing, volume))?.id
    const reports = await callBriefly(server, volume.machine, (to, signal) =>
      server.call(to, 'primaryReports', null, signal),
    )
    return !reports.some((report) => report.id === id && report.isProtected)
  }

  // Without a volume, the directory is that of a deleted claim.
  const ask = async (machine: string, path: string, volume: LocalVolume | null): Promise<Successor> => {
    const [ancestry, isAwaiting] = await Promise.all([
      callBriefly(server, machine, (to, signal) =>
        server.call(to, 'ancestry', { path, isDeleted: volume === null }, signal),
      ),
      volume !== null && awaitsStandby(volume),
    ])
    return { ancestry, awaitsStandby: isAwaiting }
  }

  const findAt = async (path: string): Promise<Successor[]> => {
    // Hand-written volumes often have the same path on different machines.
    const current = volumes.filter((volume) => volume.path === path)
    const answers = await Promise.allSettled(
      current.length > 0
        ? current.map((volume) => ask(volume.machine, path, volume))
        : placed
            .filter((directory) => directory.path === path)
            .map(({ machine }) => ask(machine, path, null)),
    )
    return answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []))
  }
  return await Promise.all(paths.map(findAt))
}

/** Returns the paths of the volumes whose newest data may exist only in this machine's standby copy. */
export async function findOnlyCopies(
  server: BackupServer,
  machine: Machine,
  signal: AbortSignal,
): Promise<string[]> {
  const copies = await server.call(machine, 'standbyCopies', null, signal)
  if (copies.length === 0) return []

  const successors = await findSuccessors(
    server,
    copies.map(({ path }) => path),
  )
  return copies.filter((copy, index) => !hasSuccessor(copy, successors[index] ?? [])).map(({ path }) => path)
}
