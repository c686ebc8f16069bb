/**
 * A client that continuously writes new keys to the datastore, through each server in turn. Every acknowledged write
 * must persist. A write without a response may or may not persist.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from './host.ts'
import type { EtcdKeys } from './key-value.ts'

export interface DatastoreServer {
  readonly host: LabHost
  readonly address: string
}

export interface WriteStats {
  readonly acknowledged: number
  readonly failed: number
  /** The longest time between acknowledged writes. */
  readonly longestPauseMs: number
}

/** The delay between writes. Each write starts etcdctl, so a faster pace would starve a two-core host. */
const PACE_MS = 150

export class DatastoreWriter {
  readonly #servers: readonly DatastoreServer[]
  readonly #keys: EtcdKeys
  readonly #prefix: string
  readonly #stop = new AbortController()
  readonly #acknowledged = new Set<number>()
  readonly #loop: Promise<void>
  #tried = 0
  #lastAt = performance.now()
  #longestPauseMs = 0

  constructor(servers: readonly DatastoreServer[], keys: EtcdKeys, prefix: string) {
    this.#servers = servers
    this.#keys = keys
    this.#prefix = prefix
    this.#loop = this.#writeLoop()
  }

  get acknowledged(): number {
    return this.#acknowledged.size
  }

  async stop(): Promise<WriteStats> {
    this.#stop.abort()
    await this.#loop
    return {
      acknowledged: this.acknowledged,
      failed: this.#tried - this.acknowledged,
      longestPauseMs: Math.round(this.#longestPauseMs),
    }
  }

  /** Lists the acknowledged writes that are missing. Call it only after {@link stop}. */
  async lost({ host, address }: DatastoreServer): Promise<string[]> {
    const content = await this.#keys.under(host, [address], `${this.#prefix}/`)
    return [...this.#acknowledged]
      .filter((number) => content.get(this.#keyOf(number)) !== String(number))
      .map((number) => this.#keyOf(number))
  }

  #keyOf(number: number): string {
    return `${this.#prefix}/${number}`
  }

  async #writeLoop(): Promise<void> {
    const { signal } = this.#stop
    for (let number = 0; !signal.aborted; number++) {
      this.#tried = number + 1
      const server = this.#servers[number % this.#servers.length]
      if (server === undefined) throw new Error('a writer needs a server')
      // The write fails if that machine is off or its etcd member is down.
      const isWritten = await this.#write(server, number).then(
        () => true,
        () => false,
      )
      if (isWritten) this.#recordSuccess(number)
      await sleep(PACE_MS, undefined, { signal }).catch(() => undefined)
    }
  }

  async #write({ host, address }: DatastoreServer, number: number): Promise<void> {
    await this.#keys.put(host, [address], this.#keyOf(number), String(number))
  }

  #recordSuccess(number: number): void {
    const now = performance.now()
    this.#longestPauseMs = Math.max(this.#longestPauseMs, now - this.#lastAt)
    this.#lastAt = now
    this.#acknowledged.add(number)
  }
}
