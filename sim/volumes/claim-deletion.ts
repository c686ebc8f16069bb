/** Deletes the claim, plays Kubernetes' part, and checks rule 33 against the stored data. */
import { deletedVolumeProblems } from '../../src/features/volumes/core/deleted-volumes.ts'
import { readClaims, setHeld } from '../../src/features/volumes/kubernetes/claims.ts'
import type { ApiRequester } from '../../src/host/distribution/kubernetes/objects.ts'
import type { SimulatedServer } from './server.ts'
import { BUCKET, type Host, MINUTE, type StoredSnapshot, type World } from './world.ts'

/** A volume whose claim is gone. */
interface Released {
  readonly volume: string
  readonly at: number
  /** The app's last write, and that of any data that an operator has restored since. */
  readonly lastWrites: readonly (number | undefined)[]
}

/** The time in which a healthy server notices that a claim is gone. */
const NOTICE_MS = MINUTE

export class ClaimDeletion {
  readonly events = new Set<string>()
  readonly #world: World
  readonly #servers: ReadonlyMap<Host, SimulatedServer>
  /** An API client without delays or faults. */
  readonly #api: ApiRequester
  readonly #released: Released[] = []
  /** When the pod of the terminating claim ends. Null unless a claim is terminating. */
  #podEndsAt: number | null = null

  constructor(world: World, servers: ReadonlyMap<Host, SimulatedServer>) {
    this.#world = world
    this.#servers = servers
    this.#api = {
      request: async (method, path, body) => JSON.stringify(world.kubernetes.handle(method, path, body)),
    }
  }

  get isUnderWay(): boolean {
    return this.#podEndsAt !== null
  }

  async begin(): Promise<void> {
    const world = this.#world
    if (!world.isInstalled) return
    // Only a command can delete a claim that no server has seen yet without a loss.
    for (const claim of await readClaims(this.#api)) await setHeld(this.#api, claim, true)
    await this.#api.request('DELETE', '/api/v1/namespaces/shop/persistentvolumeclaims/till')
    this.#podEndsAt = world.now + world.random.below(40_000)
  }

  /** Ends the pod of a terminating claim, and deletes the volume once the claim is gone. */
  runKubernetes(): void {
    const world = this.#world
    const { objects } = world.kubernetes
    if (this.#podEndsAt === null) return
    if (world.now >= this.#podEndsAt && world.podHost?.isUp) objects.delete('pods/till')
    if (world.claim !== undefined) return
    this.#podEndsAt = null
    const restored = [...world.restored].map((data) => data?.writtenAt)
    const released = { volume: world.volume, at: world.now, lastWrites: [world.lastWrite, ...restored] }
    this.#released.push(released)
    const places = this.#placesWithLastWrite(released)
    world.log(`the claim is gone, and its last write is on: ${places.join(', ')}`)
    world.require(33, places.length > 0, 'a claim is released before its last write is backed up')
    const isReadable = places.some((place) =>
      this.#lastBackupsIn(place, released).some((backup) => world.isReadable(place, backup)),
    )
    world.require(
      33,
      isReadable,
      'a claim is released although only damaged repositories have its last write',
    )
    if (places.some((place) => world.damagedAt.has(place))) this.events.add('final backup met damage')
    this.events.add(
      places.includes(BUCKET) ? 'claim deleted' : 'claim deleted before its backup was off site',
    )
    objects.delete('deployments/till')
    const volume = `persistentvolumes/${world.volume}`
    if (objects.get(volume)?.spec?.persistentVolumeReclaimPolicy === 'Delete') objects.delete(volume)
    else if (objects.has(volume))
      world.kubernetes.handle('PATCH', `/api/v1/${volume}`, { status: { phase: 'Released' } })
  }

  /** Checks that every healthy server reports a last write that is not off site. */
  checkServers(): void {
    const world = this.#world
    const exposed = this.#released.filter((each) => !this.#placesWithLastWrite(each).includes(BUCKET))
    if (exposed.length === 0 || world.cluster !== 'first') return
    for (const released of exposed) {
      for (const [host, { server, scheduler }] of this.#servers) {
        const view = server.view()
        const since = world.now - NOTICE_MS
        if (released.at > since || world.wasHidden(host.name, host, since)) continue
        const isReported = deletedVolumeProblems(scheduler.deleted, view).length > 0
        world.require(33, isReported, `${host.name} does not report that the bucket lacks a last backup`)
      }
    }
  }

  /** Checks that all deletions are complete. Call it once the faults have been over for several minutes. */
  checkSettled(): void {
    const world = this.#world
    world.require(33, !this.isUnderWay, 'a deleted claim is never released')
    const finalizers = world.claim?.metadata.finalizers
    const isHeld = Array.isArray(finalizers) && finalizers.length > 0
    world.require(
      33,
      world.claim === undefined || isHeld,
      'kubectl could delete a claim without a final backup',
    )
    for (const released of this.#released)
      world.require(
        33,
        this.#placesWithLastWrite(released).includes(BUCKET),
        'a last backup never reaches the bucket',
      )
    if (world.damagedAt.has(BUCKET)) return
    for (const { server, scheduler } of this.#servers.values()) {
      const problems = deletedVolumeProblems(scheduler.deleted, server.view())
      world.require(33, problems.length === 0, 'a problem remains although the bucket has every last backup')
    }
  }

  #placesWithLastWrite(released: Released): string[] {
    return [...this.#world.repositories.keys()].filter(
      (place) => this.#lastBackupsIn(place, released).length > 0,
    )
  }

  #lastBackupsIn(place: string, { volume, lastWrites }: Released): StoredSnapshot[] {
    const all = this.#world.repositories.get(place) ?? []
    return all.filter((one) => one.volume === volume && lastWrites.includes(one.data.writtenAt))
  }
}
