/** Records every write that an app has acknowledged, and checks rules 40 to 42 against them. */
import { type Directory, isSetAside, type Step, stepsOf } from './disk.ts'
import type { Site, SiteMachine } from './site.ts'
import { GUARD_DELAY_MAX_MS } from './storage.ts'

/** Rule 41: a copy of 27 seconds, and a primary that writes for its whole lease, on the slowest clock. */
const LOSS_MAX_MS = (27_000 + 30_000) * 1.04 + GUARD_DELAY_MAX_MS

export class Ledger {
  /** The machine and the time of the newest write. */
  writer: SiteMachine
  writtenAt = 0
  /** The time from the first to the last write that the newest failover lacked. */
  lostMs = 0
  /** The number of writes that all failovers together have lacked. */
  lostWrites = 0
  readonly #site: Site
  readonly #app: string
  /** The directory with the newest data of each volume, by path. */
  readonly #current = new Map<string, Directory>()
  /** The directories that the app has left. */
  readonly #left = new Set<Directory>()
  readonly #writes: Step[] = []

  constructor(site: Site, app: string, paths: readonly string[], host: SiteMachine) {
    this.#site = site
    this.#app = app
    this.writer = host
    for (const path of paths) {
      const head: Step = { kind: 'write', at: 0, previous: null }
      const directory = { head }
      host.disk.directories.set(path, directory)
      this.#current.set(path, directory)
      // Operators restore these old copies, because the site makes no backups.
      for (const { disk } of site.hosts) disk.keepAside(path, { head }, 0)
    }
  }

  write(host: SiteMachine, mounts: ReadonlyMap<string, Directory>): void {
    const site = this.#site
    const isStale = mounts.values().some((directory) => this.#left.has(directory))
    site.require(
      40,
      !isStale,
      `${this.#app} writes on ${host.name} after it has started on ${this.writer.name}`,
    )
    if (isStale) return

    if ([...mounts].some(([path, directory]) => directory !== this.#current.get(path)))
      this.#change(host, mounts)
    this.writer = host
    this.writtenAt = site.now

    for (const directory of mounts.values()) {
      directory.head = { kind: 'write', at: site.now, previous: directory.head }
      this.#writes.push(directory.head)
    }
  }

  /** No rule keeps the writes that were only on a disk that has died. */
  forgetWrites(): void {
    this.#writes.length = 0
  }

  /** Returns the time of a write that is neither in a volume nor in a set-aside directory, or null. */
  findDroppedWrite(): number | null {
    const asides = this.#site.hosts.flatMap(({ disk }) =>
      [...disk.directories].flatMap(([path, directory]) => (isSetAside(path) ? directory : [])),
    )
    const kept = new Set([...this.#current.values(), ...asides].flatMap(({ head }) => [...stepsOf(head)]))
    return this.#writes.find((write) => !kept.has(write))?.at ?? null
  }

  /** Checks the data on which the app starts, by what has happened to it since its last write. */
  #change(host: SiteMachine, mounts: ReadonlyMap<string, Directory>): void {
    const site = this.#site
    const start = `${this.#app} starts on ${host.name}`
    site.log(start)

    const histories = [...mounts].map(([path, directory]) => ({
      path,
      directory,
      ...sinceLastWrite(directory),
    }))
    const isRestored = histories.some(({ kinds }) => kinds.includes('restore'))
    for (const { path, directory, kinds, lastWrite } of histories) {
      const previous = this.#current.get(path)
      if (previous === undefined || previous === directory) continue
      this.#left.add(previous)
      this.#current.set(path, directory)
      if (kinds.includes('restore') || kinds.includes('empty')) continue

      const writes = [...stepsOf(previous.head)].filter(({ kind }) => kind === 'write')
      const lostCount = lastWrite === null ? -1 : writes.indexOf(lastWrite)
      if (kinds.includes('failover')) {
        this.lostMs = (writes[0]?.at ?? 0) - (writes[lostCount - 1]?.at ?? writes[0]?.at ?? 0)
        site.require(41, lostCount >= 0, `${start} with a copy of other data than ${path}`)
        site.require(41, this.lostMs <= LOSS_MAX_MS, `${start} without the writes of ${this.lostMs} ms`)
        this.lostWrites += lostCount
        const reported = stepsOf(directory.head).find(({ kind }) => kind === 'failover')?.reported
        const isReported = ({ at }: Step): boolean =>
          reported === undefined || (reported.from < at && at < reported.to)
        site.require(
          41,
          writes.slice(0, lostCount).every(isReported),
          `${start}, and muster reports too short a loss`,
        )
        site.events.add('failed over')
      } else {
        site.require(42, lostCount === 0, `${start} without the last writes to ${path}`)
        site.events.add(kinds.includes('move') ? 'moved' : 'handed over')
      }
    }

    // An operator who moves or restores a single claim chooses to combine two states.
    const isByOperator = isRestored || histories.some(({ kinds }) => kinds.includes('move'))
    const moments = new Set(histories.map(({ lastWrite }) => lastWrite?.at))
    site.require(
      41,
      isByOperator || moments.size === 1,
      `${start} with volumes of the moments ${[...moments]}`,
    )
  }
}

function sinceLastWrite({ head }: Directory): { kinds: Step['kind'][]; lastWrite: Step | null } {
  const kinds: Step['kind'][] = []
  for (const step of stepsOf(head)) {
    if (step.kind === 'write') return { kinds, lastWrite: step }
    kinds.push(step.kind)
  }
  return { kinds, lastWrite: null }
}
