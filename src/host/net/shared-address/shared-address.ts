/**
 * Keeps the shared address (the cluster's virtual IP) on an interface while this server holds its lease
 * (core/shared-address/lease.ts).
 */
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { NEVER } from '../../../core/base/step.ts'
import type { AddressSpec, ObservedAddressState } from '../../../core/plan/specs.ts'
import { type Controller, ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import type { Interfaces } from '../p2p/addresses/interfaces.ts'
import { AddressConflicts } from './address-conflicts.ts'
import { HeldAddress, isAddressAssigned } from './held-address.ts'
import { type AddressLocation, findDivertingRoute, hasDhcpLease, locateAddress } from './network-interface.ts'
import { addressIsLocalProblem, addressNotSetProblem, addressOutsideNetworkProblem } from './problems.ts'

const CHECK_INTERVAL_MS = 10_000
/** How long a stopping daemon waits for another server to take over the virtual IP. */
const HANDOVER_TIMEOUT_MS = 1_500
const RELEASE_FLUSH_DELAY_MS = 250
/**
 * How often to check whether another machine uses the virtual IP. Each check also announces the address again, for
 * routers that missed a failover.
 */
const DUPLICATE_CHECK_INTERVAL_MS = 30_000

interface SharedAddressOptions {
  readonly stateDirectory: string
  /** The directory of the binaries that k3s bundles, which include `conntrack`. */
  readonly bundledTools: string
  /** The cluster's virtual IP according to the plan stored on disk, or null if there is none. */
  readonly expectedAddress: string | null
  readonly log: WriteLog
  readonly onObservedState: (observed: ObservedAddressState) => void
}

export interface SharedAddress {
  apply(spec: AddressSpec): void
  /** Requests a handover of the virtual IP, and waits for another server to take the address. */
  handOver(requestHandover: () => void): Promise<void>
  /** Stops managing the virtual IP. With `keepAddress`, the address stays assigned until its lease expires. */
  stop(keepAddress: boolean): Promise<void>
}

export function startSharedAddress(options: SharedAddressOptions): SharedAddress {
  const controller = new AddressController(options)
  return {
    apply: (spec) => controller.apply(spec),
    handOver: (requestHandover) => controller.handOver(requestHandover),
    stop: (keepAddress) => controller.stop(keepAddress),
  }
}

class AddressController implements SharedAddress {
  readonly #options: SharedAddressOptions
  readonly #heldAddress: HeldAddress
  readonly #conflicts = new AddressConflicts()
  readonly #loop: ControllerLoop
  readonly #stopDuplicateChecks = pollEvery(DUPLICATE_CHECK_INTERVAL_MS, () => this.#checkDuplicate())
  #spec: AddressSpec | null = null
  #lastReported: ObservedAddressState | null = null
  #location: AddressLocation = { kind: 'none' }
  #problems: readonly HostProblem[] = []
  #checkedAt = Number.NEGATIVE_INFINITY
  #checkedAddress: string | null = null
  /** Whether the interface's primary address comes from DHCP. */
  #isDhcp = false
  /**
   * Whether `ip` failed to assign the virtual IP. If so, this server reports that it cannot hold the virtual IP until
   * it next checks its network interfaces.
   */
  #hasAssignFailed = false

  constructor(options: SharedAddressOptions) {
    this.#options = options
    this.#heldAddress = new HeldAddress(options.stateDirectory, options.bundledTools, options.log)
    this.#loop = new ControllerLoop(this.#initialize())
  }

  apply(spec: AddressSpec): void {
    this.#spec = spec
    this.#loop.wake()
  }

  async handOver(requestHandover: () => void): Promise<void> {
    const spec = this.#spec
    requestHandover()
    // There is nothing to hand over if this server does not hold the virtual IP or is the only server.
    if (
      this.#heldAddress.assigned === null ||
      spec === null ||
      typeof spec.hold === 'string' ||
      spec.hold.until === NEVER
    ) {
      return
    }

    const deadline = performance.now() + HANDOVER_TIMEOUT_MS
    while (this.#heldAddress.assigned !== null && performance.now() < deadline) await sleep(20)
    // Give the daemon time to tell the other servers that it has released the virtual IP. Otherwise they would have to
    // wait for its lease to expire before taking over the address.
    await sleep(RELEASE_FLUSH_DELAY_MS)
  }

  async stop(keepAddress: boolean): Promise<void> {
    this.#stopDuplicateChecks()
    this.#spec = null
    await this.#loop.stop()
    await this.#heldAddress.stopRenewing()
    if (!keepAddress) await this.#remove().catch(() => undefined)
  }

  async #initialize(): Promise<Controller> {
    const leftover = this.#heldAddress.assigned
    // An earlier daemon run may have left a virtual IP on the interface. Remove it if the plan no longer specifies it.
    if (leftover !== null && leftover.address !== this.#options.expectedAddress) {
      await this.#remove().catch(() => undefined)
    }
    return { isCoalesced: true, reconcile: () => this.#reconcileOnce().then(() => CHECK_INTERVAL_MS) }
  }

  async #reconcileOnce(): Promise<void> {
    const spec = this.#spec
    if (spec === null) return

    try {
      await this.#reconcile(spec)
    } catch (error) {
      const { address } = spec
      const problems = [addressNotSetProblem(address ?? '', errorText(error))]
      this.#problems = problems
      this.#report({
        address,
        canHold: false,
        isSet: this.#mayBeSet(),
        done: this.#lastReported?.done ?? 0,
        problems,
      })
    }
  }

  /** Never throws, although listing the interfaces fails if the daemon is out of file descriptors. */
  #mayBeSet(): boolean {
    try {
      return this.#heldAddress.isAssigned
    } catch {
      return true
    }
  }

  async #reconcile({ address, hold: desiredHold, isNew, number: requestNumber }: AddressSpec): Promise<void> {
    const { assigned } = this.#heldAddress
    if (assigned !== null && assigned.address !== address) await this.#remove()
    if (address === null) {
      return this.#report({ address, canHold: false, isSet: false, done: requestNumber, problems: [] })
    }

    const isStale = performance.now() - this.#checkedAt >= CHECK_INTERVAL_MS && !isAddressAssigned(address)
    if (this.#checkedAddress !== address || isStale) await this.#findInterface(address)
    // `hold` is `no`, a lease (an object with its end time), or `as-is`, which leaves an existing address to expire.
    if (desiredHold === 'no') await this.#remove()
    if (typeof desiredHold !== 'string') await this.#hold(address, isNew)

    const interfaces = networkInterfaces()
    const hasUsableNic = this.#location.kind === 'nic' && isInNetwork(this.#location.nic, address, interfaces)
    this.#report({
      address,
      canHold: hasUsableNic && !this.#conflicts.isBackingOff && !this.#hasAssignFailed,
      isSet:
        this.#heldAddress.assigned !== null &&
        isAddressAssigned(this.#heldAddress.assigned.address, interfaces),
      // The sequence number of the last completed request to release the virtual IP. Lease renewals do not update this
      // number, because each renewal would then trigger a status update.
      done: desiredHold === 'no' ? requestNumber : (this.#lastReported?.done ?? 0),
      problems: [...this.#problems, ...this.#conflicts.duplicateProblems],
      ...(this.#isDhcp ? { isLeased: true } : {}),
    })
  }

  /** Finds the network interface whose subnet contains the address. */
  async #findInterface(address: string): Promise<void> {
    if (this.#checkedAddress !== address) this.#conflicts.clearTaken()
    const previousLocation = this.#location
    const location = await locateAddress(address)

    // Record the check only now. After a failed lookup, `#location` may still describe the previous address.
    this.#checkedAddress = address
    this.#checkedAt = performance.now()
    this.#hasAssignFailed = false
    this.#location = location
    if (
      location.kind === 'nic' &&
      (previousLocation.kind !== 'nic' || previousLocation.nic !== location.nic)
    ) {
      this.#isDhcp = await hasDhcpLease(location.nic)
    }

    if (location.kind === 'none') {
      this.#problems = [
        addressOutsideNetworkProblem(address, await findDivertingRoute(address).catch(() => null)),
      ]
    } else if (location.kind === 'local') {
      this.#problems = [addressIsLocalProblem(address, location.nic)]
    } else {
      this.#problems = this.#conflicts.takenProblems
      if (location.isSet) this.#heldAddress.adopt({ address, card: location.nic })
    }
  }

  async #hold(address: string, isFirst: boolean): Promise<void> {
    if (this.#location.kind !== 'nic' || this.#conflicts.isBackingOff) return
    const { nic } = this.#location

    // Check that no other machine uses the virtual IP before first assigning it. Check again if an IPv6 virtual IP has
    // disappeared, because the kernel deletes an address that fails duplicate address detection.
    const mayBeTaken = isFirst || (this.#heldAddress.assigned !== null && isIPv6(address))
    if (mayBeTaken && !isAddressAssigned(address) && (await this.#conflicts.isTaken(address, nic))) {
      this.#problems = this.#conflicts.takenProblems
      return
    }

    // Checking the LAN for an IP conflict takes time, during which this server's lease on the virtual IP may have been
    // renewed or ended. Read the desired state again.
    const spec = this.#spec
    if (spec?.address !== address || typeof spec.hold === 'string') return

    this.#problems = []
    const outcome = await this.#heldAddress.hold(address, nic, spec.hold.until)
    if (outcome.kind === 'unchanged') return
    this.#hasAssignFailed = outcome.kind === 'failed'
    if (outcome.kind === 'failed') this.#problems = [addressNotSetProblem(address, outcome.error)]
    else if (!outcome.isLate) this.#checkDuplicate()
  }

  async #remove(): Promise<void> {
    await this.#heldAddress.remove()
    this.#conflicts.clearDuplicate()
  }

  /**
   * Checks whether another machine also uses the virtual IP. If so, reports the conflict and announces the IP again.
   */
  #checkDuplicate(): void {
    this.#conflicts
      .checkForDuplicate(this.#heldAddress)
      .then((result) => {
        if (result === 'moved') return
        if (result === 'refused') this.#problems = this.#conflicts.takenProblems
        this.#heldAddress.announce()
        this.#loop.wake()
      })
      .catch(() => undefined)
  }

  #report(observed: ObservedAddressState): void {
    if (isDeepStrictEqual(observed, this.#lastReported)) return
    this.#lastReported = observed
    this.#options.onObservedState(observed)
  }
}

/**
 * Whether the network interface has an address of its own besides the virtual IP. Without one, as after
 * losing its DHCP lease, the machine has no route to the LAN and cannot answer clients of the virtual IP.
 */
const isInNetwork = (nic: string, virtualIp: string, interfaces: Interfaces): boolean =>
  (interfaces[nic] ?? []).some(
    (entry) =>
      entry.address !== virtualIp &&
      isIPv6(entry.address) === isIPv6(virtualIp) &&
      !(isIPv6(entry.address) && entry.scopeid !== 0),
  )
