/** Keeps a restore from starting an app beside pods that can still write to its volumes (rule 40 of docs/protocol.md). */

import { type BackupServer, requireAliveMachine } from '../backup-server/backup-server.ts'
import { withDeadline } from '../backup-server/deadlines.ts'
import { type Pairing, TAKEOVER_AFTER_MS } from '../core/pairing.ts'
import { isPaired } from '../core/pairing-actions.ts'
import { awaitsRecovery, isAlive, type LocalVolume } from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import { readPairings } from '../kubernetes/pairings.ts'

const CALL_TIMEOUT_MS = 10_000

/**
 * Throws unless no pod can write to these volumes any more on their present machines. A restore to another machine calls
 * it after it has stored the step `stop` and stopped the pods, and before it puts any data in place. From that step on,
 * no server tells a primary that its pairing has ended (answer-sync.ts), so the primary's fence stays closed.
 * @param isPrimaryOff true if the operator has stated that the volumes' machine is off
 */
export const requireOneWriter = (
  server: BackupServer,
  volumes: readonly LocalVolume[],
  isPrimaryOff: boolean,
  signal: AbortSignal,
): Promise<void> => checkWriters(server, volumes, { isPrimaryOff, isDryRun: false }, signal)

/** Throws if {@link requireOneWriter} would refuse even after the pods have been stopped. It changes nothing. */
export const previewOneWriter = (
  server: BackupServer,
  volumes: readonly LocalVolume[],
  isPrimaryOff: boolean,
  signal: AbortSignal,
): Promise<void> => checkWriters(server, volumes, { isPrimaryOff, isDryRun: true }, signal)

async function checkWriters(
  server: BackupServer,
  volumes: readonly LocalVolume[],
  { isPrimaryOff, isDryRun }: { readonly isPrimaryOff: boolean; readonly isDryRun: boolean },
  signal: AbortSignal,
): Promise<void> {
  const { pairings } = await readPairings(server.api)

  for (const volume of volumes) {
    const { machine, path, policy } = volume
    const pairing = pairings.find((stored) => isPaired(stored, volume))
    // After a disaster recovery, no machine of this cluster has the volume's data yet.
    if ((pairing === undefined && !policy.hasFailover) || awaitsRecovery(volume, server.view())) continue

    if (isAlive(server.view(), machine)) {
      // Kubernetes does not list a pod that was deleted by force, although its containers may still run.
      if (!isDryRun)
        await server.call(requireAliveMachine(server, machine), 'requireUnused', { path }, signal)
    } else if (!isPrimaryOff) {
      const doubt = await findDoubt(server, volume, pairing, isDryRun, signal)
      if (doubt !== null) throw secondWriterError(volume, doubt)
    }
  }
}

/** Returns why the volume's unreachable machine may still write, or null if its fence is closed for good. */
async function findDoubt(
  server: BackupServer,
  { machine, path }: LocalVolume,
  pairing: Pairing | undefined,
  isDryRun: boolean,
  signal: AbortSignal,
): Promise<string | null> {
  const isInForce =
    pairing?.primary.name === machine &&
    pairing.volumes.some((volume) => volume.path === path) &&
    pairing.epoch === server.placements.epoch() &&
    pairing.cluster === server.view().cluster
  if (!isInForce) return 'the claim has no standby, so the app needs no lease'
  if (pairing.move === 'failover') return null

  const { id, standby } = pairing
  const revocation = await withDeadline(server, CALL_TIMEOUT_MS, signal, async (deadline) =>
    server.call(
      requireAliveMachine(server, standby.name),
      'revokeLease',
      { pairing: id, isDryRun },
      deadline,
    ),
  ).catch(() => null)
  signal.throwIfAborted()

  if (revocation === null) return `its standby ${standby.name} does not confirm that the lease has ended`
  if (revocation === 'leased')
    return `its standby ${standby.name} may have renewed the lease in the last ${TAKEOVER_AFTER_MS / 1_000} seconds`
  return revocation === 'unfenced'
    ? `${machine} has not confirmed that it stops the app without a lease`
    : null
}

const secondWriterError = ({ claim, machine }: LocalVolume, doubt: string): VolumeError =>
  new VolumeError(
    `the app of ${claim} may still be running on ${machine}, which is unreachable: ${doubt}`,
    `reconnect ${machine}, or turn it off and repeat the restore with --primary-is-off`,
  )
