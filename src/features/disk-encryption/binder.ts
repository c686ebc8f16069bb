/** Updates this disk's Clevis bindings (LUKS2 key slots tied to an unlock server). New bindings are tested first. */

import { readFile } from 'node:fs/promises'
import { errorText } from '../../core/base/error-text.ts'
import type { Clock } from '../../host/base/clock.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import type { EncryptedDiskPaths } from '../../host/os/encrypted-layout/paths.ts'
import { Clevis, type TangOffer } from './clevis.ts'
import type { DiskReport } from './core/lock-out.ts'
import {
  type Binding,
  type ClusterView,
  desiredUnlockServers,
  isTang,
  planHeaderUpdate,
  type UnlockServer,
} from './core/unlock-servers.ts'
import { Luks, newPassphrase, RECOVERY_SLOT, type StoredBinding } from './luks.ts'

/**
 * How often each LUKS key slot gets a real unlock test. Other checks only ask if its unlock server still has the key.
 */
const FULL_TEST_INTERVAL_MS = 24 * 3_600_000

export interface BinderOptions {
  readonly paths: EncryptedDiskPaths
  clusterView(): Omit<ClusterView, 'tang'>
  /**
   * Returns the configured Tang servers, or null if the cloud-config is invalid. The disk then
   * keeps its current servers.
   */
  tang(): readonly UnlockServer[] | null
  requestOffer(id: string): Promise<TangOffer>
  readonly signal: AbortSignal
  readonly clock: Clock
  readonly log: WriteLog
}

interface BindResult {
  /** All bindings of the disk, including the new ones. */
  readonly bindings: readonly StoredBinding[]
  /** The tested bindings to the desired unlock servers. */
  readonly workingBindings: readonly StoredBinding[]
  /** The first error, or null. */
  readonly error: string | null
}

export class Binder {
  readonly #options: BinderOptions
  readonly #luks: Luks
  readonly #clevis: Clevis
  /** The monotonic time of each key slot's last successful test, indexed by the slot's encrypted passphrase (JWE). */
  readonly #verifiedAt = new Map<string, number>()
  /** The disk's encryption state as of the last check, or null while it is unknown. */
  report: DiskReport | null = null

  constructor(options: BinderOptions) {
    this.#options = options
    this.#luks = new Luks(options.paths.device)
    this.#clevis = new Clevis(options.paths.run, options.signal)
  }

  async reconcile(): Promise<DiskReport> {
    const { clusterView, signal } = this.#options
    const { clearKey, recovery, bindings: stored } = await this.#luks.read()
    const takesRecoveryKey = recovery !== undefined && (await this.#verifyRecoverySlot(recovery.jwe))
    if (clearKey) this.report ??= { hasClearKey: true, takesRecoveryKey, keepers: [], fault: null }
    const tang = this.#options.tang() ?? stored.map(({ keeper: unlockServer }) => unlockServer).filter(isTang)

    await Promise.all(stored.map((binding) => this.#verify(binding)))
    const desiredServers = desiredUnlockServers({ ...clusterView(), tang }, stored)
    const {
      bindings,
      workingBindings: working,
      error: firstError,
    } = await this.#bindToAll(desiredServers, stored)
    signal.throwIfAborted()

    // Read the member list again, because an unlock server may have left the cluster during the unlock tests above.
    const disk = { bindings, hasClearKey: clearKey !== undefined }
    const { hasClearKey: needsClearKey, bindingsToRemove } = planHeaderUpdate(
      { ...clusterView(), tang },
      disk,
      working,
    )
    await this.#changeKeySlots(bindingsToRemove, clearKey?.slot, needsClearKey)

    const remainingBindings = bindings.filter((binding) => !bindingsToRemove.includes(binding))
    this.report = {
      hasClearKey: needsClearKey,
      takesRecoveryKey,
      keepers: this.#reportServers(tang, remainingBindings),
      fault: firstError,
    }
    return this.report
  }

  /** Ensures a tested binding to each server. One server's failure does not stop the others. */
  async #bindToAll(servers: readonly UnlockServer[], stored: readonly StoredBinding[]): Promise<BindResult> {
    const bindings = [...stored]
    const working: StoredBinding[] = []
    let firstError: string | null = null
    for (const server of servers) {
      try {
        const binding = await this.#ensureBinding(server, bindings)
        if (!bindings.includes(binding)) bindings.push(binding)
        working.push(binding)
      } catch (error) {
        firstError ??= `${server.name}: ${errorText(error)}`.slice(0, 500)
      }
    }
    return { bindings, workingBindings: working, error: firstError }
  }

  /** Adds the clear key before it deletes any key slot, so that the disk still unlocks after a power cut. */
  async #changeKeySlots(
    obsolete: readonly Binding[],
    clearKeySlot: number | undefined,
    needsClearKey: boolean,
  ): Promise<void> {
    const { paths, log } = this.#options
    const addsClearKey = needsClearKey && clearKeySlot === undefined
    const deletesClearKey = !needsClearKey && clearKeySlot !== undefined
    if (addsClearKey) await this.#luks.addClearKey(paths.passphrase)

    const slotsToDelete = obsolete.map(({ slot }) => slot)
    if (deletesClearKey) slotsToDelete.push(clearKeySlot)
    await this.#luks.removeSlots(slotsToDelete)

    for (const { keeper: unlockServer } of obsolete) {
      log('info', 'disk.unbound', { keeper: unlockServer.name })
    }
    if (addsClearKey || deletesClearKey) log('info', 'disk.protection', { isOn: deletesClearKey })
  }

  /** Lists each configured or bound unlock server once, and whether any of its bindings has passed its test. */
  #reportServers(tang: readonly UnlockServer[], bindings: readonly StoredBinding[]): DiskReport['keepers'] {
    const servers = new Map(tang.map(({ id, name }) => [id, { id, name, opens: false }]))
    for (const { keeper: unlockServer, jwe } of bindings) {
      const { id, name } = unlockServer
      if (!servers.get(id)?.opens) servers.set(id, { id, name, opens: this.#verifiedAt.has(jwe) })
    }
    return [...servers.values()]
  }

  #isRecentlyVerified(jwe: string): boolean {
    return (
      this.#options.clock.monotonic() - (this.#verifiedAt.get(jwe) ?? Number.NEGATIVE_INFINITY) <
      FULL_TEST_INTERVAL_MS
    )
  }

  /**
   * Checks that the LUKS key slot for the recovery key still unlocks the disk. The user's recovery key is not on the
   * machine, so the check uses a local copy of the key slot's passphrase.
   */
  async #verifyRecoverySlot(jwe: string): Promise<boolean> {
    if (this.#isRecentlyVerified(jwe)) return true
    try {
      await this.#luks.open(RECOVERY_SLOT, await readFile(this.#options.paths.passphrase, 'utf8'), null)
      this.#verifiedAt.set(jwe, this.#options.clock.monotonic())
      return true
    } catch {
      return false
    }
  }

  /**
   * Tests a binding, and records the result in `#verifiedAt`. After a recent unlock test, it is enough that the unlock
   * server still has the key.
   */
  async #verify(binding: StoredBinding): Promise<void> {
    const { slot, keeper: unlockServer, key, jwe } = binding
    const isRecentlyVerified = this.#isRecentlyVerified(jwe)
    try {
      if (isRecentlyVerified && !isTang(unlockServer)) return void (await this.#clevis.find(key))
      if (isRecentlyVerified && (await this.#clevis.fetchOffer(unlockServer)).key === key) return
      await this.#luks.open(slot, await this.#clevis.decrypt(binding), null)
      this.#verifiedAt.set(jwe, this.#options.clock.monotonic())
    } catch {
      this.#verifiedAt.delete(jwe)
    }
  }

  /**
   * Returns a working Clevis binding (a LUKS2 key slot) for the unlock server's current key, and creates it if
   * necessary.
   */
  async #ensureBinding(server: UnlockServer, bindings: readonly StoredBinding[]): Promise<StoredBinding> {
    const { clusterView, requestOffer, paths, log } = this.#options
    const { self } = clusterView()
    const { id, name, thumbprint } = server
    const tangOffer = isTang(server) ? await this.#clevis.fetchOffer(server) : null

    // A binding to a Tang server must use its current key. A binding to a member must belong to this machine's current
    // ID.
    const existing = bindings
      .filter(
        (binding) =>
          binding.keeper.id === id && binding.keeper.name === name && this.#verifiedAt.has(binding.jwe),
      )
      .find(({ owner, key }) => (tangOffer ? key === tangOffer.key : owner === self))
    if (existing) return existing

    const offer = tangOffer ?? (await requestOffer(id))
    if (!tangOffer) await this.#clevis.find(offer.key)
    const jwe = await this.#clevis.encrypt(newPassphrase(), server, offer)
    const token = {
      type: 'muster-binding',
      keeper: { id, name, thumbprint },
      owner: self,
      key: offer.key,
      jwe,
    } as const

    const slot = await this.#luks.add(token, await this.#clevis.decrypt(token), paths.passphrase)
    this.#verifiedAt.set(jwe, this.#options.clock.monotonic())
    log('info', 'disk.bound', { keeper: name })
    return { ...token, slot }
  }
}
