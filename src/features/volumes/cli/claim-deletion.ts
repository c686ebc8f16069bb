/** Backs up volumes on behalf of the commands that delete their claims. */

import type { Context, VolumeBackupOption as Options } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { KEEP_WAITING, queryDaemon, waitFor } from '../../../cli/framework/query-daemon.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../api.ts'
import {
  type ClaimState,
  claimsDeletedWith,
  type DeletedObject,
  heldClaimHint,
  mayOwnClaims,
} from '../core/claims.ts'
import { hasShrunk, newestFirst, preferring } from '../core/snapshots.ts'
import { followRequest, requireOk } from './follow.ts'
import { timeText } from './text.ts'

const POLL_INTERVAL_MS = 1_500
const HINT_TIMEOUT_MS = 20_000
/** The number of polls that Kubernetes gets to pass a deletion on to claims and pods. */
const CASCADE_POLLS = 10

const backupFailedError = (subject: string, error: unknown): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `cannot back up ${subject}: ${errorText(error)}`,
    'nothing was deleted. Fix the cause, or pass --skip-volume-backup to delete the data without a new backup',
    {},
    error,
  )

async function listClaims(client: DaemonClient): Promise<readonly ClaimState[]> {
  const routes = client.routes(CLAIM_ROUTES)
  const answer = await routes.claims()
  // A busy Kubernetes API can miss one deadline.
  return requireOk(answer.ok ? answer : await routes.claims()).claims
}

/** Returns the claims that these deletions destroy, and throws if one cannot be backed up. It changes nothing. */
export async function claimsToBackUp(
  deleted: readonly DeletedObject[],
  options: Options,
  context: Context,
): Promise<string[]> {
  if (!deleted.some(mayOwnClaims)) return []
  const client = context.connect(options)

  const allClaims = await listClaims(client).catch((error: unknown) => {
    if (options.skipVolumeBackup) return []
    throw backupFailedError('the volumes that this change may delete', error)
  })

  const claims = claimsDeletedWith(deleted, allClaims)
  for (const claim of options.skipVolumeBackup ? [] : claims) {
    const answer = await client.routes(VOLUME_ROUTES).orderVolume({ kind: 'save', claim, dryRun: true })
    if (!answer.ok) throw backupFailedError(claim, answer.message)
  }
  return claims
}

export const backupLines = (claims: readonly string[], { skipVolumeBackup }: Options): string[] =>
  claims.length === 0
    ? []
    : [
        skipVolumeBackup
          ? `muster makes no new backup of ${joinNames(claims)}.`
          : `muster first backs up ${joinNames(claims)}.`,
      ]

/**
 * Backs up the claims while their pods still run, and then calls `send`, which deletes them. That backup shows that the
 * final backup can succeed, while the command can still stop.
 */
export async function withClaimBackups(
  claims: readonly string[],
  options: Options,
  context: Context,
  send: () => Promise<void>,
): Promise<void> {
  if (claims.length === 0) return await send()
  const client = context.connect(options)

  const setHeld = async (isHeld: boolean): Promise<unknown> =>
    requireOk(await client.routes(CLAIM_ROUTES).holdClaims({ claims: [...claims], isHeld }))

  if (options.skipVolumeBackup) {
    await setHeld(false).catch((error: unknown) =>
      context.printNote(
        `warning: the servers may still back up ${joinNames(claims)} before the deletion: ${errorText(error)}`,
      ),
    )
    return await send()
  }

  for (const claim of claims) {
    context.printNote(`Backing up ${claim}.`)
    try {
      const { id } = requireOk(await client.routes(VOLUME_ROUTES).orderVolume({ kind: 'save', claim }))
      const { volume } = await followRequest(client, claim, id, context)
      if (volume.damage) throw new Error(volume.damage)
    } catch (error) {
      throw backupFailedError(claim, error)
    }
  }

  await setHeld(true).catch((error: unknown) => {
    throw backupFailedError(joinNames(claims), error)
  })
  await send()
}

/** Waits until the deleted claims have their final backups and are gone, unless a pod keeps using them. */
export async function untilClaimsDeleted(
  claims: readonly string[],
  timeoutMs: number,
  options: Options,
  context: Context,
): Promise<void> {
  if (claims.length === 0 || options.skipVolumeBackup) return
  const routes = context.connect(options).routes(CLAIM_ROUTES)
  const deadline = context.io.timeout(timeoutMs)
  context.printNote(`Waiting for the final backup of ${joinNames(claims)}.`)

  let pod: string | undefined
  let polls = 0

  const check = (states: readonly ClaimState[]): true | typeof KEEP_WAITING => {
    polls += 1
    const remaining = states.filter(({ claim }) => claims.includes(claim))
    const blockingPod = remaining.find((state) => state.pod !== undefined)?.pod
    if (blockingPod !== undefined && blockingPod !== pod) {
      context.printNote(`Waiting for the pod ${blockingPod} to end.`)
    }
    pod = blockingPod

    const failed = remaining.find(({ error }) => error !== null)
    if (failed?.error) throw new CliError('MUSTER_E_NOT_REACHED', failed.error, heldClaimHint(failed.claim))
    if (remaining.some(({ isDeleted, isInUse }) => polls <= CASCADE_POLLS || (isDeleted && !isInUse))) {
      return KEEP_WAITING
    }

    for (const { claim } of remaining.filter(({ isInUse }) => isInUse)) {
      context.printNote(`A pod still uses ${claim}. When that pod ends, the claim is backed up and deleted.`)
    }
    return true
  }

  await waitFor({
    request: () => routes.claims(deadline),
    intervalMs: POLL_INTERVAL_MS,
    check: (answer) => (answer.ok ? check(answer.claims) : KEEP_WAITING),
    stopSignal: deadline,
    onStop() {
      const message = `the final backup of ${joinNames(claims)} has not finished`
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        pod === undefined ? message : `${message}: it waits for the pod ${pod} to end`,
        'the servers delete each claim after its backup: see `muster volume list`',
      )
    },
  })
  await warnIfNotCopied(claims, options, context)
}

async function warnIfNotCopied(claims: readonly string[], options: Options, context: Context): Promise<void> {
  const reply = await queryDaemon(() =>
    context.connect(options).routes(VOLUME_ROUTES).localVolumes({ brief: '1' }),
  )
  const notCopied = reply.kind === 'answered' && reply.value.ok ? reply.value.notCopied : undefined
  if (notCopied === undefined) {
    return context.printNote(
      'muster cannot tell whether the final backup is off site: see `muster volume list --deleted`.',
    )
  }
  for (const { message, hint } of notCopied.filter(({ claim }) => claims.includes(claim))) {
    context.printNote(`warning: ${message}\n  hint: ${hint}`)
  }
}

/** Throws while the final backup of a deleted claim may still need the bucket. */
export async function requireFinalBackupsCopied(options: Options, context: Context): Promise<void> {
  const client = context.connect(options)
  if (options.skipVolumeBackup || !isKubernetes((await client.settings()).settings.distribution)) return

  const refusal = (reason: string): CliError =>
    new CliError(
      'MUSTER_E_REFUSED',
      `the bucket stays, because ${reason}`,
      'see `muster volume list`, and run the command again later. --skip-volume-backup removes the bucket anyway',
    )

  const claims = await client.routes(CLAIM_ROUTES).claims()
  if (!claims.ok) throw refusal(`the claims cannot be listed: ${claims.message}`)
  const waiting = claims.claims.filter(({ isDeleted }) => isDeleted).map(({ claim }) => claim)
  if (waiting.length > 0) throw refusal(`the final backup of ${joinNames(waiting)} has not finished`)

  const listing = await client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' })
  if (!listing.ok) throw refusal(`the volumes cannot be listed: ${listing.message}`)
  const [notCopied] = listing.notCopied ?? []
  if (notCopied !== undefined) throw refusal(notCopied.message)
}

/** Names the backups of earlier claims that had the same names as these new claims. */
export async function restoreHints(claims: readonly string[], client: DaemonClient): Promise<string[]> {
  const routes = client.routes(VOLUME_ROUTES)
  const listing = claims.length === 0 ? null : await routes.localVolumes({ brief: '1' }).catch(() => null)
  if (!listing?.ok) return []
  const hints = claims.map(async (claim) => {
    if (listing.volumes.some((volume) => volume.claim === claim)) return []

    const backupList = await routes
      .volumeBackups({ claim }, AbortSignal.timeout(HINT_TIMEOUT_MS))
      .catch(() => null)
    const { id } = (await client.status()).cluster
    const clusterBackups = newestFirst(backupList?.ok ? backupList.backups : []).filter(
      ({ cluster }) => cluster === id,
    )
    const [newest] = preferring(clusterBackups, (backup) => !hasShrunk(backup))

    const isAmbiguous =
      newest !== clusterBackups[0] || clusterBackups.some(({ volume }) => volume !== newest?.volume)
    const ambiguityNote = isAmbiguous
      ? ` Check \`muster volume list ${claim}\` first, because the volume was emptied or recreated before.`
      : ''
    return newest === undefined
      ? []
      : `${claim} starts empty. To get its earlier data back, run \`muster volume restore ${claim} --at ${timeText(newest.at)}\` once its pod has started.${ambiguityNote}`
  })
  return (await Promise.all(hints)).flat()
}
