/** Tells a machine which pairings it has, and how its former pairings have ended (rule 40 of docs/protocol.md). */

import type { BackupServer } from '../backup-server/backup-server.ts'
import type { Pairing } from '../core/pairing.ts'
import { isMemberAlive, isPaired } from '../core/pairing-actions.ts'
import { newestPlacement, obsoletePaths } from '../core/placement.ts'
import type { LocalVolume } from '../core/record.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { readPairings, writePairings } from '../kubernetes/pairings.ts'
import { requireSettled } from '../placement/reconcile.ts'
import type { EndedPairing, SyncAnswer, SyncRequest } from './calls.ts'

/**
 * The order of the reads matters. A move or restore stores its job before it checks that the pairing exists, and records its
 * placement before it ends. If the pairing is gone, the job or the placement therefore shows any move.
 */
export async function answerSync(
  server: BackupServer,
  request: SyncRequest,
  from: string,
): Promise<SyncAnswer> {
  const { api, log } = server
  const stored = await readPairings(api)
  const ending = stored.pairings.filter(
    ({ id, primary, move }) => request.ending.includes(id) && primary.id === from && move === null,
  )
  const pairings = stored.pairings.filter((pairing) => !ending.includes(pairing))
  if (ending.length > 0) await writePairings(api, stored.version, pairings)
  for (const { id } of ending)
    log('info', 'volume.unpaired', { id, reason: 'the primary is stopping or gets no lease' })

  const { volumes } = await readInventory(api)
  const isOpen = (known: Pairing): boolean =>
    pairings.some(({ id }) => id === known.id) || volumes.some((volume) => reliesOnFence(volume, known))

  const ended: EndedPairing[] = []
  for (const pairing of request.known.filter((known) => !isOpen(known))) {
    ended.push(await describeEnd(server, pairing))
  }

  const unpaired = volumes.filter((volume) => !pairings.some((pairing) => isPaired(pairing, volume)))
  return {
    pairings: pairings.filter(({ primary, standby }) => primary.id === from || standby.id === from),
    ended,
    wanted: unpaired.filter(({ policy }) => policy.hasFailover).map(({ path }) => path),
  }
}

/** Whether the volume's job may start the app on another machine, without the primary's consent. */
function reliesOnFence(volume: LocalVolume, pairing: Pairing): boolean {
  const order = volume.record?.order
  if (order?.kind !== 'restore') return order?.pairing === pairing.id

  const isPreparing = order.step === 'ordered' || order.step === 'prepare'
  return isPaired(pairing, volume) && order.to !== pairing.primary.name && !isPreparing
}

async function describeEnd(server: BackupServer, { id, primary, volumes }: Pairing): Promise<EndedPairing> {
  const outdated = []
  for (const { claim, path } of volumes) {
    const placement = newestPlacement(await requireSettled(server, claim))
    const obsolete = obsoletePaths(placement === null ? [] : [placement], primary.name)
    outdated.push(...obsolete.filter((directory) => directory.path === path && directory.isOutdated))
  }
  return { id, outdated, isPrimaryAlive: isMemberAlive(server.view(), primary.id) }
}
