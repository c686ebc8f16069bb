/** Restores the volumes of deleted claims, before a rollback creates those claims again. */
import type { Context, SocketOption } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from '../api.ts'
import { type ClaimSpec, lastBackupOf, type ReservationState } from '../core/reservation.ts'
import { chooseSnapshotsOfSet, hasShrunk, type LocatedSnapshot, newestFirst } from '../core/snapshots.ts'
import { followRequest, requireOk } from './follow.ts'
import { timeText } from './text.ts'

export interface ReturningClaim {
  readonly claim: string
  readonly spec: ClaimSpec
}

/** The claims that a change may create. */
export interface ReturningClaims {
  readonly claims: readonly ReturningClaim[]
  /** The PersistentVolumes that the change defines itself. Deleting such an object leaves its data on the disk. */
  readonly definedVolumes: readonly string[]
  /** The objects that may create further claims in their namespace, such as an operator's database. */
  readonly unknownOwners: readonly { readonly namespace: string; readonly description: string }[]
}

export interface RestoreOptions extends SocketOption {
  readonly allowEmptyVolumes?: true
  /** Set if the change may not be a rollback. A claim without a backup then counts as new. */
  readonly mayBeNew?: true
}

export interface ClaimRestore extends ReturningClaim {
  readonly backup: LocatedSnapshot
  /** Why the user must choose the backup, or null. */
  readonly doubt: string | null
}

interface PlannedRestore extends ClaimRestore {
  /** All backups of the claim. */
  readonly backups: readonly LocatedSnapshot[]
}

/** Returns the restores that the claims need, and throws if a claim would start empty. It changes nothing. */
export async function planClaimRestores(
  { claims, definedVolumes, unknownOwners }: ReturningClaims,
  options: RestoreOptions,
  context: Context,
): Promise<ClaimRestore[]> {
  const client = context.connect(options)
  const restores: PlannedRestore[] = []

  for (const returning of claims) {
    if (definedVolumes.includes(returning.spec.volumeName ?? '')) continue
    await guard(returning.claim, options, context, async () => {
      const restore = await planRestore(returning, options, client)
      if (restore !== null && !definedVolumes.includes(restore.backup.volume)) restores.push(restore)
    })
  }

  if (unknownOwners.length > 0 && !options.mayBeNew) {
    await guard(joinNames(unknownOwners.map(({ description }) => description)), options, context, () =>
      requireNoOtherClaims(unknownOwners, claims, client),
    )
  }
  return restores.map((restore) => atCommonMoment(restore, restores))
}

/** Goes back to an earlier backup if a claim that was backed up together with this one lacks the newest. */
function atCommonMoment(restore: PlannedRestore, restores: readonly PlannedRestore[]): ClaimRestore {
  const { backups, ...own } = restore
  const moments = new Set(backups.flatMap(({ moment }) => moment ?? []))
  const set = restores.filter(
    (other) => other === restore || other.backups.some(({ moment }) => moments.has(moment ?? '')),
  )

  const chosen = chooseSnapshotsOfSet(
    set.map((member) => ({
      backups: member.backups.filter(
        (snapshot) =>
          snapshot === member.backup ||
          (snapshot.cluster === member.backup.cluster && snapshot.kind !== 'unfit' && !hasShrunk(snapshot)),
      ),
      preferred: member.backup,
      choose: (candidates: readonly LocatedSnapshot[]) => newestFirst(candidates)[0] ?? null,
    })),
  )
  return { ...own, backup: chosen[set.indexOf(restore)] ?? own.backup }
}

async function planRestore(
  returning: ReturningClaim,
  { mayBeNew }: RestoreOptions,
  client: DaemonClient,
): Promise<PlannedRestore | null> {
  const { claim } = returning
  const listBackups = async () => {
    const { backups, silent } = requireOk(await client.routes(VOLUME_ROUTES).volumeBackups({ claim }))
    const [unlisted] = silent.filter(({ isMissing }) => !isMissing)
    return {
      backups,
      listingError: unlisted && `the backups on ${unlisted.name} could not be listed: ${unlisted.why}`,
    }
  }

  // Only a complete listing shows that a claim is new. A failed listing is no obstacle if the claim has its data.
  const earlyListing = mayBeNew && listBackups()
  const isNew = await earlyListing?.then(
    ({ backups, listingError }) => backups.length === 0 && listingError === undefined,
    () => false,
  )
  if (isNew) return null

  const state = await reserve(returning, null, client)
  if (state === 'has-data') return null

  const { backups, listingError } = await (earlyListing ?? listBackups())
  const last = lastBackupOf(backups, (await client.status()).cluster.id ?? '')
  if (last !== null) return { ...returning, backups, backup: last.backup, doubt: listingError ?? last.doubt }
  throw new CliError(
    'MUSTER_E_REFUSED',
    listingError ?? 'it has no backup',
    'see `muster volume list --deleted`',
  )
}

async function requireNoOtherClaims(
  owners: ReturningClaims['unknownOwners'],
  known: readonly ReturningClaim[],
  client: DaemonClient,
): Promise<void> {
  const others = requireOk(await client.routes(VOLUME_ROUTES).deletedClaims()).claims.filter(
    (claim) =>
      owners.some(({ namespace }) => claim.startsWith(`${namespace}/`)) &&
      known.every((returning) => returning.claim !== claim),
  )
  if (others.length === 0) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `muster cannot tell whether the deleted ${joinNames(others)} would be created again`,
    'run `muster volume restore CLAIM` for a claim that comes back. For a chart, install helm so that muster can tell',
  )
}

export const restoreLines = (restores: readonly ClaimRestore[]): string[] =>
  restores.map(({ claim, backup, doubt }) =>
    doubt === null
      ? `muster first restores ${claim} from its backup of ${timeText(backup.at)}.`
      : `muster cannot choose a backup of ${claim}, because ${doubt}.`,
  )

/** Restores each volume while its claim does not exist, so that no pod can write to it first. */
export async function restoreClaims(
  restores: readonly ClaimRestore[],
  options: RestoreOptions,
  context: Context,
): Promise<void> {
  for (const restore of restores) {
    await guard(restore.claim, options, context, () =>
      restoreClaim(restore, context.connect(options), context),
    )
  }
}

async function restoreClaim(restore: ClaimRestore, client: DaemonClient, context: Context): Promise<void> {
  const { claim, backup, doubt } = restore
  const routes = client.routes(VOLUME_ROUTES)
  if ((await reserve(restore, backup.machine, client)) === 'has-data') return

  // The restore of an interrupted command continues on the servers. If it fails, a new one follows.
  const { volumes } = requireOk(await routes.localVolumes({ brief: '1' }))
  const running = volumes.find((volume) => volume.claim === claim)?.order
  if (running != null) await followRequest(client, claim, running.id, context).catch(() => undefined)
  if ((await reserve(restore, null, client)) === 'has-data') return

  if (doubt !== null) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      doubt,
      `choose a backup from \`muster volume list ${claim}\`, run \`muster volume restore ${claim} --at TIME\`, and repeat this command`,
    )
  }

  const { id } = requireOk(await routes.orderVolume({ kind: 'restore', claim, at: backup.at }))
  await followRequest(client, claim, id, context)
  context.printNote(`Restored ${claim}.`)
}

async function reserve(
  { claim, spec }: ReturningClaim,
  machine: string | null,
  client: DaemonClient,
): Promise<ReservationState> {
  const answer = await client.routes(CLAIM_ROUTES).reserveVolume({ claim, spec, machine })
  const { state } = requireOk(answer)
  if (state !== 'terminating') return state
  throw new CliError(
    'MUSTER_E_REFUSED',
    'Kubernetes has not finished deleting the claim',
    'delete the pods that still use it, wait until `muster volume list` no longer shows it, and repeat this command',
  )
}

/** Stops the command if `step` fails, unless the user has accepted empty volumes. */
async function guard(
  subject: string,
  { allowEmptyVolumes, mayBeNew }: RestoreOptions,
  context: Context,
  step: () => Promise<void>,
): Promise<void> {
  try {
    await step()
  } catch (error) {
    const message = `cannot bring back the data of ${subject}: ${errorText(error)}`
    if (allowEmptyVolumes) return context.printNote(`warning: ${message}`)

    const fix = error instanceof CliError ? error.hint : 'fix the cause, and repeat this command on a server'
    const override = mayBeNew ? 'apply the app with `muster app apply`' : 'pass --allow-empty-volumes'
    const hint = `the app was not changed; ${fix}. To start it without that data, ${override}`
    throw new CliError('MUSTER_E_REFUSED', message, hint, {}, error)
  }
}
