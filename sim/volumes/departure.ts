/**
 * Runs the steps before a machine leaves, and checks rule 33 against the stored data. It also checks that two servers keep
 * the history, and that the status reports no backup that is gone.
 */
import { errorText } from '../../src/core/base/error-text.ts'
import type { NodeId } from '../../src/core/base/ids.ts'
import { type DepartureDecision, decideDeparture } from '../../src/core/membership/departure-data.ts'
import type { DepartureKind } from '../../src/core/membership/vetoes.ts'
import { saveDepartingVolumes } from '../../src/features/volumes/backup-server/departure.ts'
import { toListedVolume } from '../../src/features/volumes/core/listing.ts'
import { expiredSnapshots } from '../../src/features/volumes/core/snapshots.ts'
import type { SimulatedServer } from './server.ts'
import { BUCKET, type Host, type StoredSnapshot, type World } from './world.ts'

export class Departures {
  readonly events = new Set<string>()
  readonly #world: World
  readonly #servers: ReadonlyMap<Host, SimulatedServer>

  constructor(world: World, servers: ReadonlyMap<Host, SimulatedServer>) {
    this.#world = world
    this.#servers = servers
  }

  /**
   * Drains a machine, has the server `via` save its data, and checks the decision. The machine then returns to service, as
   * if the leader had refused the command, so that a run can judge several departures.
   */
  async attempt(
    leaving: Host,
    via: Host,
    kind: DepartureKind,
    isDrained = true,
  ): Promise<DepartureDecision | null> {
    const world = this.#world
    const simulated = this.#servers.get(via)
    if (simulated === undefined || !world.reaches(via, leaving) || leaving.isReplaced) return null

    const storedBefore = [...(world.repositories.get(leaving.name) ?? [])]
    const { volume } = world
    const drain = {}
    const endDrain = (): boolean => leaving.drains.delete(drain)
    if (isDrained) leaving.drains.add(drain)
    if (isDrained && world.podHost === leaving) world.kubernetes.objects.delete('pods/till')

    // The drain is a lease, which ends with the server that renews it.
    const watchServer = (): unknown =>
      this.#servers.get(via) === simulated
        ? leaving.drains.has(drain) && world.after(5_000, watchServer)
        : endDrain()
    watchServer()

    const departure = { kind, node: leaving.name as NodeId, name: leaving.name, isReachable: true }
    const job = { signal: new AbortController().signal, isUrgent: true, report: () => undefined }
    try {
      const data = await saveDepartingVolumes(simulated.server, departure, job)
      const decision = decideDeparture(departure, data, {}, 'final')
      world.log(
        `${kind} of ${leaving.name}: ${decision.refusal?.message ?? `allowed; ${decision.notes.join('; ')}`}`,
      )
      if (decision.refusal === null) this.#checkAllowed(leaving, kind, volume, storedBefore)
      else this.events.add('departure refused')
      return decision
    } catch (error) {
      world.log(`${kind} of ${leaving.name} fails: ${errorText(error)}`)
      return null
    } finally {
      endDrain()
    }
  }

  #checkAllowed(
    leaving: Host,
    kind: DepartureKind,
    volume: string,
    storedBefore: readonly StoredSnapshot[],
  ): void {
    const world = this.#world
    // Damage that begins after the last check of a repository is a second fault.
    const elsewhere = [...world.repositories].flatMap(([place, backups]) =>
      place === leaving.name ? [] : backups.filter((one) => place === BUCKET || world.isReadable(place, one)),
    )

    if (kind !== 'demote' && world.boundTo === leaving && world.isInstalled && world.volume === volume) {
      const newest = leaving.directories.get(world.path)
      const isSaved = elsewhere.some(
        (one) => one.volume === volume && one.data.writtenAt === newest?.writtenAt,
      )
      world.require(
        33,
        isSaved && world.podHost !== leaving,
        `${leaving.name} may leave with the only copy of the last write`,
      )
      this.events.add('departure saved a volume')
    }

    const expired = expiredSnapshots([...new Set([...elsewhere, ...storedBefore])])
    const history = storedBefore.filter(
      (one) => !expired.includes(one) && world.repositories.get(leaving.name)?.includes(one),
    )
    const isHandedOver = history.every((one) => elsewhere.includes(one))
    world.require(33, isHandedOver, `${leaving.name} may leave with the only copy of a backup`)
    if (history.length > 0) this.events.add('departure handed backups over')
  }

  /** Checks that a backup which a server lists has not left the cluster. */
  checkStatus(): void {
    const world = this.#world
    for (const { server, scheduler } of this.#servers.values()) {
      const volume = scheduler.volumes?.find(({ name }) => name === world.volume)
      const at = volume && toListedVolume(volume, server.view()).backup?.at
      const reported = world.snapshots.find((one) => one.at === at)
      if (reported === undefined) continue

      // The server's list may be older than a later backup, for which this one was pruned.
      const exists = [...world.repositories].some(
        ([place, backups]) =>
          !world.host(place)?.isReplaced && backups.some((one) => one.storedAt >= reported.storedAt),
      )
      world.require(33, exists, 'the status reports a backup that has left the cluster')
    }
  }

  /** Checks that the history survives the loss of any server. Call it once the faults have been over for several minutes. */
  checkSettled(calmSince: number): void {
    const world = this.#world
    if (world.damagedAt.size > 0 || !world.isInstalled) return

    const onServers = [...world.repositories].flatMap(([place, backups]) => (place === BUCKET ? [] : backups))
    const newest = world.snapshots.findLast(({ at }) => at === world.record?.backup?.at)
    // A backup of the last minute may still be on its way to the second server.
    if (newest === undefined || world.now - newest.storedAt < 60_000) return

    const servers = [...world.repositories].filter(
      ([place, backups]) => place !== BUCKET && backups.includes(newest),
    )
    world.require(33, servers.length >= 2, 'only one server has the newest backup')

    // A backup that was made after the faults has collected the history from all servers.
    if (newest.startedAt < calmSince) return
    const expired = expiredSnapshots([...new Set(onServers)])
    for (const backup of onServers.filter(
      (one) => !expired.includes(one) && one.storedAt <= newest.storedAt,
    )) {
      world.require(
        33,
        onServers.filter((one) => one === backup).length >= 2,
        'only one server has an earlier backup',
      )
    }
    this.events.add('history on two servers')
  }
}
