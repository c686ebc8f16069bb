/** Chooses backup names that no other server uses (rule 35 of docs/protocol.md). */
import { randomBytes } from 'node:crypto'
import type { Clock } from '../../host/base/clock.ts'
import { BackupError } from './backup-errors.ts'
import { BACKUP_NAME, type BackupHeader } from './backup-file.ts'
import { type BackupListing, withListTimeout } from './list-backups.ts'
import type { BackupPeer } from './peers.ts'
import type { BackupCluster } from './types.ts'

/** The maximum length of a backup's name. It must match the limit in the BACKUP_NAME regular expression. */
const NAME_LENGTH_MAX = 96
const SUFFIX_BYTES = 3
/** How long a server waits before it checks again whether a rival for the same name has given way. */
const RIVAL_WAIT_MS = 500
const RIVAL_CHECKS = 4

export type BackupName = Pick<BackupHeader, 'name' | 'requestedName'>

interface Locations {
  cluster(): BackupCluster
  peersOf(cluster: BackupCluster): BackupPeer[]
  list(cluster: BackupCluster): Promise<BackupListing>
}

/** Generates a name such as shop-12-20261220-073018-3fa9c1, with the time in UTC and a random suffix. */
export function generateBackupName(prefix: string, now: number): string {
  const time = new Date(now).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')
  return withRandomSuffix(`${prefix}-${time}`)
}

export const isCalled = (header: BackupName, name: string): boolean =>
  header.name === name || header.requestedName === name

/**
 * Reserves the names that users choose. A server reserves a name before it asks the other servers about it, and lists
 * their backups after that. Of two servers that want the same name, at least one therefore notices the other.
 */
export class NameReservations {
  readonly #locations: Locations
  readonly #clock: Clock
  readonly #reserved = new Set<string>()

  constructor(locations: Locations, clock: Clock) {
    this.#locations = locations
    this.#clock = clock
  }

  has(name: string): boolean {
    return this.#reserved.has(name)
  }

  /** Runs `save` while the name is reserved. Throws if the name is invalid or in use. */
  async withName<T>(name: string, save: (name: BackupName) => Promise<T>): Promise<T> {
    requireValidBackupName(name)
    if (this.#reserved.has(name)) throw nameTakenError(name)

    this.#reserved.add(name)
    try {
      return await save(await this.#confirm(name))
    } finally {
      this.#reserved.delete(name)
    }
  }

  /** An unreachable server may have a backup of this name, so the name then gets a suffix. */
  async #confirm(name: string): Promise<BackupName> {
    const cluster = this.#locations.cluster()
    const peers = this.#locations.peersOf(cluster)

    const askPeers = () =>
      Promise.all(peers.map((peer) => withListTimeout(peer.hasReserved(name)).catch(() => null)))

    let answers = await askPeers()
    for (let checks = 1; answers.includes(true); checks += 1) {
      // Of two simultaneous requests, the server with the lower ID keeps the name.
      const mustGiveWay = peers.some(({ id }, i) => answers[i] === true && id < cluster.self.id)
      if (mustGiveWay || checks === RIVAL_CHECKS) throw nameTakenError(name)
      await this.#clock.sleep(RIVAL_WAIT_MS)
      answers = await askPeers()
    }

    const { backups, silent: unreachable } = await this.#locations.list(cluster)
    if (backups.some(({ about }) => isCalled(about, name))) throw nameTakenError(name)

    const isConfirmed =
      answers.filter((answer) => answer === false).length >= cluster.servers.length - 1 &&
      !unreachable.some((location) => peers.some((peer) => peer.name === location.name))
    return isConfirmed ? { name } : { name: withRandomSuffix(name), requestedName: name }
  }
}

function withRandomSuffix(name: string): string {
  const suffix = `-${randomBytes(SUFFIX_BYTES).toString('hex')}`
  return `${name.slice(0, NAME_LENGTH_MAX - suffix.length)}${suffix}`
}

export function requireValidBackupName(name: string): void {
  if (BACKUP_NAME.test(name)) return
  throw new BackupError(
    name.length > NAME_LENGTH_MAX
      ? `the name of a backup can have up to ${NAME_LENGTH_MAX} characters, but this one has ${name.length}`
      : `${JSON.stringify(name)} is not a valid name for a backup`,
    `use up to ${NAME_LENGTH_MAX} characters: a-z, 0-9, ., _ and -`,
  )
}

export const nameTakenError = (name: string): BackupError =>
  new BackupError(`there is already a backup called ${name}`, 'choose another name')
