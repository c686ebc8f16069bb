/**
 * The datastore's clients during a nemesis run: one on every server, writing through varying members and
 * reading back with etcd's own client.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { randomFrom } from '../../sim/engine/random.ts'
import type { LabHost } from '../machines/host.ts'
import type { KeyValueClient } from '../machines/key-value.ts'
import type { DatastoreServer } from '../machines/writer.ts'
import type { Ledger } from './ledger.ts'

/** The delay between writes, which leaves enough CPU time for the cluster on two cores. */
const PACE_MS = 200

export class Clients {
  readonly #stop = new AbortController()
  readonly #all: Promise<unknown>

  constructor(servers: readonly DatastoreServer[], keys: KeyValueClient, ledger: Ledger, seed: number) {
    this.#all = Promise.all(servers.map((server) => this.#writeLoop(server, servers, keys, ledger, seed)))
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    await this.#all
  }

  async #writeLoop(
    { host }: DatastoreServer,
    servers: readonly DatastoreServer[],
    keys: KeyValueClient,
    ledger: Ledger,
    seed: number,
  ): Promise<void> {
    const random = randomFrom(seed, `client on ${host.name}`)
    const { signal } = this.#stop
    while (!signal.aborted) {
      const { key, value } = ledger.next(host.name)
      const through = random.pick(servers)
      const isWritten = await keys.put(host, [through.address], key, value).then(
        () => true,
        () => false,
      )
      if (isWritten) ledger.acknowledged(host.name)
      else ledger.failed(host.name)
      if (isWritten && random.perMille(300)) await this.#read(host, random.pick(servers), keys, ledger)
      await sleep(PACE_MS, undefined, { signal }).catch(() => undefined)
    }
  }

  async #read(host: LabHost, through: DatastoreServer, keys: KeyValueClient, ledger: Ledger): Promise<void> {
    const value = await keys.get(host, [through.address], ledger.keyOf(host.name)).catch(() => null)
    if (value !== null) ledger.read(host.name, value)
  }
}
