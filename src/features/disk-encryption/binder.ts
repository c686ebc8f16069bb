/** Brings this machine's bindings to what features/disk-encryption/core/unlock-servers.ts wants. Nothing is stored that has not just worked. */

import { readFile } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { Clock } from '../../host/base/clock.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import type { DiskPlaces } from '../../host/os/encrypted-layout/paths.ts'
import { Clevis, type Offer } from './clevis.ts'
import type { DiskReport } from './core/lock-out.ts'
import {
  type BackupServer,
  isTang,
  type Surroundings,
  settle,
  wantedUnlockServers,
} from './core/unlock-servers.ts'
import { Luks, newPassphrase, RECOVERY_SLOT, type StoredBinding } from './luks.ts'

/** In between it is enough that the keeper is found, with that key. */
const TRIAL_MS = 24 * 3_600_000

export interface BinderOptions {
  readonly places: DiskPlaces
  surroundings(): Omit<Surroundings, 'tang'>
  /** Null if the machine's file does not say: a slip there must not change who opens the disk. */
  tang(): readonly BackupServer[] | null
  askOffer(id: string): Promise<Offer>
  readonly signal: AbortSignal
  readonly clock: Clock
  readonly log: WriteLog
}

export class Binder {
  readonly #options: BinderOptions
  readonly #luks: Luks
  readonly #clevis: Clevis
  /** When each slot last opened the disk, by its JWE. */
  readonly #heldAt = new Map<string, number>()
  /** Null until it is known. */
  report: DiskReport | null = null

  constructor(options: BinderOptions) {
    this.#options = options
    this.#luks = new Luks(options.places.device)
    this.#clevis = new Clevis(options.places.run, options.signal)
  }

  async reconcile(): Promise<DiskReport> {
    const { surroundings, places, signal, log } = this.#options
    const header = await this.#luks.read()
    const { clearKey, recovery } = header
    const takesRecoveryKey = recovery !== undefined && (await this.#tryRecovery(recovery.jwe))
    if (clearKey) this.report ??= { hasClearKey: true, takesRecoveryKey, keepers: [], fault: null }
    const bindings: StoredBinding[] = [...header.bindings]
    const tang = this.#options.tang() ?? bindings.map(({ keeper }) => keeper).filter(isTang)
    await Promise.all(bindings.map((binding) => this.#try(binding)))
    const best: StoredBinding[] = []
    let fault: string | null = null
    for (const keeper of wantedUnlockServers({ ...surroundings(), tang }, bindings)) {
      try {
        const binding = await this.#bindingTo(keeper, bindings)
        if (!bindings.includes(binding)) bindings.push(binding)
        best.push(binding)
      } catch (error) {
        fault ??= `${keeper.name}: ${errorText(error)}`.slice(0, 500)
      }
    }
    signal.throwIfAborted()
    // A keeper may have left meanwhile.
    const { hasClearKey, drop } = settle(
      { ...surroundings(), tang },
      { bindings, hasClearKey: clearKey !== undefined },
      best,
    )
    if (hasClearKey && !clearKey) await this.#luks.addClearKey(places.passphrase)
    await this.#luks.drop([...drop, ...(clearKey && !hasClearKey ? [clearKey] : [])].map(({ slot }) => slot))
    for (const { keeper } of drop) log('info', 'disk.unbound', { keeper: keeper.name })
    if (hasClearKey !== (clearKey !== undefined)) log('info', 'disk.protection', { isOn: !hasClearKey })
    const keepers = new Map(tang.map(({ id, name }) => [id, { id, name, opens: false }]))
    for (const {
      keeper: { id, name },
      jwe,
    } of bindings.filter((binding) => !drop.includes(binding)))
      if (!keepers.get(id)?.opens) keepers.set(id, { id, name, opens: this.#heldAt.has(jwe) })
    this.report = { hasClearKey, takesRecoveryKey, keepers: [...keepers.values()], fault }
    return this.report
  }

  #isFresh(jwe: string): boolean {
    return this.#options.clock.monotonic() - (this.#heldAt.get(jwe) ?? Number.NEGATIVE_INFINITY) < TRIAL_MS
  }

  /** By the passphrase that the recovery key would give. */
  async #tryRecovery(jwe: string): Promise<boolean> {
    if (this.#isFresh(jwe)) return true
    try {
      await this.#luks.open(RECOVERY_SLOT, await readFile(this.#options.places.passphrase, 'utf8'), null)
      this.#heldAt.set(jwe, this.#options.clock.monotonic())
      return true
    } catch {
      return false
    }
  }

  async #try(binding: StoredBinding): Promise<void> {
    const { slot, keeper, key, jwe } = binding
    const isFresh = this.#isFresh(jwe)
    try {
      if (isFresh && !isTang(keeper)) return void (await this.#clevis.find(key))
      if (isFresh && (await this.#clevis.offerOf(keeper)).key === key) return
      await this.#luks.open(slot, await this.#clevis.decrypt(binding), null)
      this.#heldAt.set(jwe, this.#options.clock.monotonic())
    } catch {
      this.#heldAt.delete(jwe)
    }
  }

  /** One of these that holds with the keeper's present key, or else a new one. */
  async #bindingTo(keeper: BackupServer, bindings: readonly StoredBinding[]): Promise<StoredBinding> {
    const { surroundings, askOffer, places, log } = this.#options
    const { self } = surroundings()
    const { id, name, thumbprint } = keeper
    const ofServer = isTang(keeper) ? await this.#clevis.offerOf(keeper) : null
    const known = bindings
      .filter((one) => one.keeper.id === id && one.keeper.name === name && this.#heldAt.has(one.jwe))
      .find(({ owner, key }) => (ofServer ? key === ofServer.key : owner === self))
    if (known) return known
    const offer = ofServer ?? (await askOffer(id))
    if (!ofServer) await this.#clevis.find(offer.key)
    const jwe = await this.#clevis.encrypt(newPassphrase(), keeper, offer)
    const token = {
      type: 'muster-binding',
      keeper: { id, name, thumbprint },
      owner: self,
      key: offer.key,
      jwe,
    } as const
    const slot = await this.#luks.add(token, await this.#clevis.decrypt(token), places.passphrase)
    this.#heldAt.set(jwe, this.#options.clock.monotonic())
    log('info', 'disk.bound', { keeper: name })
    return { ...token, slot }
  }
}
