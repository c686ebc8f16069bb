/**
 * Checks rule 19. The simulated world decides which backup is right, and whether an exception applies. Of muster's
 * answer, only the chosen backup counts, and whether there was any warning.
 */
import type { PlannedOperation } from '../../src/features/volumes/core/listing.ts'
import { BUCKET, type Host, hasData, isNewer, MINUTE, type StoredSnapshot, type World } from './world.ts'

/** How long a recreated claim counts as new: an hour from its first backup, which faults can delay. */
export const NEW_CLAIM_MS = 80 * MINUTE

/** Whether one of the backups is better than the chosen one. */
const passesOver = (chosen: StoredSnapshot, backups: readonly StoredSnapshot[]): boolean =>
  backups.some((one) => hasData(one) && (isNewer(one, chosen) || !hasData(chosen)))

export class RestoreChoice {
  readonly events = new Set<string>()
  /** The volumes for which an operator has seen a backup, restore or move succeed. */
  readonly established = new Set<string>()
  /** True once an old release has rewritten a record, and dropped what muster knew about the earlier backups. */
  hasLostHistory = false
  hadWrongClock = false
  readonly #world: World

  constructor(world: World) {
    this.#world = world
  }

  /** Notes the world as a restore command begins on `server`, and returns the check of that command's answer. */
  begin(server: Host): (planned: PlannedOperation) => void {
    const world = this.#world
    const { volume, now: began } = world
    const stored = [...world.repositories].map(([place, backups]) => ({ place, backups: [...backups] }))
    const replacedBefore = world.hosts.filter(({ isReplaced }) => isReplaced).map(({ name }) => name)
    const isYoung = began - (world.installedAt.get(volume) ?? 0) < NEW_CLAIM_MS
    const isNewClaim = isYoung && (!this.established.has(volume) || this.hasLostHistory)
    return ({ backup, warnings }) => {
      const chosen = world.snapshots.find(({ id }) => id === backup?.id)
      world.require(19, chosen, 'a restore takes a backup that does not exist')
      if (chosen === undefined) return
      // A move's snapshot on a replaced server is not in the cluster, and the status has never reported it.
      const all = stored.flatMap(({ place, backups }) =>
        replacedBefore.includes(place) || world.host(place)?.isReplaced
          ? backups.filter(({ isForMove }) => !isForMove)
          : backups,
      )
      if (!passesOver(chosen, all)) return
      const wrong = `passes over the newest sound backup, and takes that of ${chosen.storedAt} ms`
      world.require(19, warnings.length > 0, `a restore silently ${wrong}`)
      const visible = stored.flatMap(({ place, backups }) =>
        world.wasHidden(place, server, began) ? [] : backups,
      )
      const ofDeletedClaims = visible.filter((one) => one.volume !== volume)
      // The claim may have been recreated while the command ran.
      const isOfDeletedClaim = world.volume === volume ? isNewClaim && chosen.volume !== volume : true
      if (!passesOver(chosen, visible)) this.events.add('restore could not list the best backup')
      else if (isOfDeletedClaim && !passesOver(chosen, ofDeletedClaims))
        this.events.add('restore chose the deleted claim')
      else if (this.#mayBeMisjudged(chosen)) this.events.add('restore could not order the backups')
      else world.require(19, false, `a restore ${wrong}`)
    }
  }

  /** Without the earlier backups, muster cannot notice that a clock is wrong, or that a volume has become empty. */
  #mayBeMisjudged(chosen: StoredSnapshot): boolean {
    if (hasData(chosen) && !this.hadWrongClock) return false
    return this.hasLostHistory || this.#startedBlind()
  }

  /** Whether a recreated claim had its first backup while earlier backups were hidden, so that it could not follow them. */
  #startedBlind(): boolean {
    const world = this.#world
    const servers = world.hosts.filter(({ isServer }) => isServer)
    return [...world.installedAt].slice(1).some(([volume, installedAt]) => {
      const first = world.snapshots.find((one) => one.volume === volume)
      if (first === undefined) return false
      const places = [BUCKET, ...servers.map(({ name }) => name)]
      return places.some((place) =>
        servers.some((from) => world.wasHidden(place, from, installedAt, first.startedAt)),
      )
    })
  }
}
