/**
 * Reconciles this machine's WireGuard interface with the desired state (MeshSpec) using `ip` and `wg`, and reports the
 * observed state (ObservedMeshState). A single loop makes one change at a time and retries failures.
 */
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../../core/base/back-off.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { MeshSpec, ObservedMeshState } from '../../../core/plan/specs.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { ProgramOutcome } from '../../base/run-program.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { formatWireguardKey, wireguardPublicKey } from '../../state/identity/wireguard-keys.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { listLocalEndpoints } from './endpoints.ts'
import { InterfaceActivity } from './interface-activity.ts'
import { KernelRoutes } from './kernel-routes.ts'
import {
  meshErrorToProblem,
  portTakenError,
  suboptimalPathsProblem,
  toolFailedError,
} from './mesh-problems.ts'
import {
  BETTER_PATH_PROBE_INTERVAL_MS,
  FAST_POLL_DURATION_MS,
  INTERFACE_CHECK_INTERVAL_MS,
  INTERFACE_STABLE_AFTER_MS,
  MESH_BACKOFF_MAX_MS,
  MESH_BACKOFF_MIN_MS,
  OVERLAP_RETRY_INTERVAL_MS,
  PEER_OFFLINE_AFTER_MS,
  POLL_FAST_INTERVAL_MS,
  POLL_IDLE_INTERVAL_MS,
  POLL_OFFLINE_INTERVAL_MS,
  POLL_UNREACHABLE_INTERVAL_MS,
} from './mesh-timing.ts'
import type { TunnelNetwork } from './nat-traversal/peer-tunnel.ts'
import { type IpLink, linkCommands, linkNamed } from './network-scan.ts'
import { type NetworkTool, runNetworkTool } from './network-tools.ts'
import type { NatTypeOf, PeerPath, RouteChange } from './peer-path.ts'
import { PeerPaths } from './peer-paths.ts'
import { type PodRoutes, parsePodRoutes, parseUplinks, readKernelRoutes } from './pod-routes.ts'
import { findLan, type Lan, readLans } from './preferred-path/lans.ts'
import type { Move } from './preferred-path/preferred-path.ts'
import { freeMeshRange } from './range-conflict.ts'
import { addressesOutsideMesh, Roaming } from './roaming.ts'
import { collectPeerTraffic, hostOfEndpoint, interfaceSpecKey, selectUsablePeers } from './usable-peers.ts'
import {
  beaconArguments,
  endpointArguments,
  type InterfaceSpec,
  type PeerTraffic,
  type WireguardDump,
  wgSetArguments,
} from './wg.ts'
import {
  ensureWireguardInterface,
  isInterfaceUp,
  readPacketCounters,
  readWireguardDump,
  removeInterface,
  removeInterfaceIfPresent,
} from './wireguard-interface.ts'

export interface Mesh {
  apply(spec: MeshSpec): void
  observedState(): ObservedMeshState
  /** Gives the mesh access to libp2p, over which it tunnels WireGuard traffic to peers that direct UDP cannot reach. */
  join(network: TunnelNetwork, natOf: NatTypeOf): Promise<void>
  /** Calls the listener with the mesh address now and on each change, or with null while it is not assigned. */
  watchAddress(listener: AddressListener): void
  traffic(): Promise<readonly PeerTraffic[]>
  /** Returns the history of how WireGuard's datagrams have reached each peer. These are not kernel routes. */
  routes(): ReadonlyMap<NodeId, readonly RouteChange[]>
  /** Returns the source endpoint of each peer's WireGuard packets, as this machine observes it. */
  endpoints(): Promise<ReadonlyMap<NodeId, string>>
  /**
   * Makes WireGuard send handshakes to `endpoint` by adding a dummy peer. The receiver can then report this machine's
   * public UDP port, like a STUN server. A null endpoint stops the handshakes.
   */
  setBeacon(publicKey: string, endpoint: string | null): Promise<void>
  /** Whether the mesh is disabled with `vpn: {mode: none}`. */
  isDisabled(): boolean
  /** Stops reconciling. With `keepInterface`, the interface and its wireguard-go stay up for the next daemon run. */
  stop(keepInterface: boolean): Promise<void>
}

type AddressListener = (address: string | null) => void

export interface MeshOptions {
  readonly interfaceName: string
  readonly listenPort: number
  /** The IPs of the `listen` setting, whose interfaces the mesh prefers. The default is all addresses. */
  readonly listenIps?: readonly string[]
  /** The WireGuard private key. It is passed to `wg` only on standard input. */
  readonly privateKey: Uint8Array
  /** Tests whether an IP is cluster-internal. Using such an IP as a WireGuard endpoint would create a routing loop. */
  readonly isClusterInternal: IsClusterInternal
  services(): readonly string[]
  /** Whether pod traffic to other machines is routed outside the WireGuard interface, as it can be with k0s. */
  podsBypassMesh(): boolean
  onObservedState(observedState: ObservedMeshState): void
  readonly log: WriteLog
  count(counter: string): void
}

/** Starts the mesh reconciler. Only invalid options throw. Other failures are reported in the observed state. */
export function startMesh(options: MeshOptions): Mesh {
  if (!/^[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}$/.test(options.interfaceName)) {
    throw new RangeError(`${JSON.stringify(options.interfaceName)} is not a valid name for an interface`)
  }
  if (!Number.isInteger(options.listenPort) || options.listenPort < 1 || options.listenPort > 65_535) {
    throw new RangeError(`${options.listenPort} is not a valid UDP port`)
  }
  return new MeshReconciler(options)
}

class MeshReconciler implements Mesh {
  readonly #options: MeshOptions
  readonly #interfaceName: string
  readonly #localPublicKey: string
  readonly #loop: ControllerLoop
  #desiredSpec: MeshSpec | null = null
  #appliedSpec: MeshSpec | null = null
  readonly #paths: PeerPaths
  readonly #queue = new SerialQueue()
  readonly routes = () => this.#paths.changes
  readonly #activity = new InterfaceActivity()
  readonly #roaming: Roaming
  readonly #kernelRoutes: KernelRoutes
  /** The public keys of the dummy peers that {@link Mesh.setBeacon} has added. */
  readonly #beacons = new Set<string>()
  #routeTable = ''
  #uplinks = ''
  #lans: readonly Lan[] = []
  #podRoutes: PodRoutes = new Map()
  #problem: HostProblem | null = null
  #observedState: ObservedMeshState = { up: false, peers: [], problems: [] }
  #address: string | null = null
  #onAddress: AddressListener = () => undefined
  /** The `wg show` call in progress. Concurrent callers share its result. */
  #pendingDump: Promise<WireguardDump | null> | null = null
  #createdAt: number | null = null
  #changedAt = 0
  #scheduledPollAt = 0
  #lastPolledAt = 0
  #isPollRequested = false
  /**
   * When to retry configuring the mesh interface after a failure. Only the configuration waits for this time: the
   * reconcile loop keeps running, so that the interface is still monitored.
   */
  #retryAt = 0
  #failures = 0

  constructor(options: MeshOptions) {
    this.#options = options
    this.#interfaceName = options.interfaceName
    this.#localPublicKey = formatWireguardKey(wireguardPublicKey(options.privateKey))
    // After an address change, probe a sample of the libp2p connections, because they may be dead.
    this.#roaming = new Roaming(() => this.#paths.network?.suspect(null))
    this.#kernelRoutes = new KernelRoutes(options)
    this.#paths = new PeerPaths({
      ...options,
      wireguardPort: options.listenPort,
      setEndpoint: (peer, endpoint, sendsImmediately) =>
        this.#queue.run(() => this.#setEndpoint(peer, endpoint, sendsImmediately)),
      endpoint: async (peer) => {
        const key = this.#paths.pathTo(peer)?.peer.publicKey ?? ''
        return (await readWireguardDump(this.#interfaceName))?.peers.get(key)?.endpoint ?? null
      },
      move: (path, move) => this.#queue.run(() => this.#move(path, move)),
      routes: () => this.#routeTable,
      uplinks: () => this.#uplinks,
      requestPoll: () => {
        this.#isPollRequested = true
        this.#loop.wake()
      },
    })
    this.#loop = new ControllerLoop({ isCoalesced: true, reconcile: () => this.#reconcileOnce() })
  }

  apply(spec: MeshSpec): void {
    for (const { id, session } of spec.peers) {
      this.#paths.pathTo(id)?.updateSession(session, this.#address !== null)
    }

    if (this.#desiredSpec !== null && interfaceSpecKey(spec) === interfaceSpecKey(this.#desiredSpec)) return
    this.#desiredSpec = spec
    this.#retryAt = 0
    this.#loop.wake()
  }

  observedState(): ObservedMeshState {
    return this.#observedState
  }

  join(network: TunnelNetwork, natOf: NatTypeOf): Promise<void> {
    return this.#paths.join(network, natOf)
  }

  watchAddress(listener: AddressListener): void {
    this.#onAddress = listener
    listener(this.#address)
  }

  isDisabled(): boolean {
    return this.#desiredSpec?.mode === 'none'
  }

  async endpoints(): Promise<ReadonlyMap<NodeId, string>> {
    const stablePaths = this.#paths.all.filter(({ isPunching }) => !isPunching)
    const dump = await this.#readSharedDump()
    return new Map(
      stablePaths.flatMap(({ peer: { id, publicKey }, isPunching }) => {
        const peer = dump?.peers.get(publicKey)
        // Skip a peer before its first handshake and during hole punching. At those times, WireGuard shows an endpoint
        // that muster is still trying, which may not be the peer's real address.
        return peer?.endpoint == null || peer.handshakeS === null || isPunching
          ? []
          : [[id, peer.endpoint] as const]
      }),
    )
  }

  async setBeacon(publicKey: string, endpoint: string | null): Promise<void> {
    const isKnown = this.#beacons.delete(publicKey)
    if (this.#address === null || (endpoint === null && !isKnown)) return
    if (endpoint !== null) this.#beacons.add(publicKey)
    await this.#queue.run(() => this.#wgSet(beaconArguments(publicKey, endpoint)))
  }

  #readSharedDump(): Promise<WireguardDump | null> {
    if (this.#address === null) return Promise.resolve(null)
    this.#pendingDump ??= readWireguardDump(this.#interfaceName)
      .catch(() => null)
      .finally(() => {
        this.#pendingDump = null
      })
    return this.#pendingDump
  }

  async traffic(): Promise<readonly PeerTraffic[]> {
    const dump = await this.#readSharedDump()
    return collectPeerTraffic(
      this.#paths.all.map(({ peer }) => peer),
      dump,
    )
  }

  async stop(keepInterface: boolean): Promise<void> {
    await this.#loop.stop()
    this.#paths.stop()
    await this.#queue.idle()
    if (keepInterface) return
    await removeInterface(this.#interfaceName).catch((error: unknown) => {
      const { code, message, hint } = meshErrorToProblem(error)
      this.#options.log('warn', code, { message, hint })
    })
  }

  async #reconcileOnce(): Promise<number> {
    const spec = this.#desiredSpec
    // There is no work until the core sends the first spec, which wakes the loop.
    if (spec === null) return POLL_IDLE_INTERVAL_MS

    await this.#reconcile(spec)
    this.#reportState(spec)
    return this.#sleepMs()
  }

  #sleepMs(): number {
    const isReconciled = this.#appliedSpec === this.#desiredSpec && this.#problem === null
    const dueAt = isReconciled ? this.#nextPollAt : this.#retryAt
    const areAllDirect = this.#paths.all.every(({ kind }) => kind === 'direct')
    return Math.min(
      Math.max(dueAt - performance.now(), 0),
      areAllDirect ? this.#activity.checkIntervalMs : INTERFACE_CHECK_INTERVAL_MS,
    )
  }

  async #reconcile(spec: MeshSpec): Promise<void> {
    const now = performance.now()
    const isDisabled = spec.mode === 'none'
    try {
      const interfaces = networkInterfaces()
      if (
        this.#appliedSpec === spec &&
        !isDisabled &&
        !isInterfaceUp(this.#interfaceName, spec.address, interfaces)
      ) {
        this.#onInterfaceLost(now)
      }

      const isRerouted = !isDisabled && this.#refreshRoutes(spec)
      const localAddresses = addressesOutsideMesh(
        this.#interfaceName,
        interfaces,
        this.#options.isClusterInternal,
      )
      if (!isDisabled && this.#roaming.isKeepaliveDue(localAddresses, this.#paths.connected, now)) {
        await this.#queue.run(() => this.#sendKeepalives())
      }

      if (this.#appliedSpec !== spec || this.#problem !== null) {
        if (now < this.#retryAt) return
        await (isDisabled ? this.#tearDown(spec) : this.#bringUp(spec))
        this.#appliedSpec = spec
        this.#changedAt = performance.now()
        this.#scheduledPollAt = this.#changedAt + (isDisabled ? POLL_IDLE_INTERVAL_MS : POLL_FAST_INTERVAL_MS)
        this.#clearProblem()
      } else if (isRerouted || now >= this.#nextPollAt || (!isDisabled && this.#mayHaveDeadPath(now))) {
        this.#scheduledPollAt = now + POLL_IDLE_INTERVAL_MS
        this.#isPollRequested = false
        if (!isDisabled) await this.#queue.run(() => this.#poll())
      }

      if (this.#appliedSpec === spec && !isDisabled) await this.#kernelRoutes.reconcile(spec, false)
    } catch (error) {
      this.#recordFailure(meshErrorToProblem(error))
    }
  }

  /**
   * Whether the mesh interface's packet counters suggest that a peer has stopped answering. Returns false until libp2p
   * has started, because muster could not yet fall back to tunnelling the traffic over libp2p.
   */
  #mayHaveDeadPath(now: number): boolean {
    return (
      this.#paths.network !== null && this.#activity.isPollDue(readPacketCounters(this.#interfaceName), now)
    )
  }

  /** Reads the kernel's routing table again, and returns whether the routes to the peers' pods have changed. */
  #refreshRoutes({ cidr }: MeshSpec): boolean {
    const routes = readKernelRoutes()
    if (routes === this.#routeTable) return false
    this.#routeTable = routes

    this.#isPollRequested ||= JSON.stringify(this.#readLans()) !== JSON.stringify(this.#lans)
    this.#uplinks = JSON.stringify(parseUplinks(routes))

    const previousPodRoutes = JSON.stringify([...this.#podRoutes])
    this.#podRoutes = parsePodRoutes(routes, this.#interfaceName, cidr)
    return JSON.stringify([...this.#podRoutes]) !== previousPodRoutes
  }

  #readLans(): Lan[] {
    return readLans(this.#options.listenIps ?? ['0.0.0.0', '::'], networkInterfaces())
  }

  get #nextPollAt(): number {
    return this.#isPollRequested ? this.#earliestPollAt : this.#scheduledPollAt
  }

  /** The earliest time for the next `wg show`. Peers can trigger these polls, so their rate must be limited. */
  get #earliestPollAt(): number {
    return this.#lastPolledAt + POLL_FAST_INTERVAL_MS
  }

  /** If the mesh is disabled, removes the interface that an earlier configuration or daemon run left behind. */
  async #tearDown(spec: MeshSpec): Promise<void> {
    // Skip the teardown if the mesh was already disabled. Otherwise it would be repeated on every membership change.
    if (this.#appliedSpec?.mode === 'none') return
    this.#paths.allowTunnels(false)
    this.#paths.setPeers([], spec)
    await removeInterfaceIfPresent(this.#interfaceName)
  }

  async #bringUp(spec: MeshSpec): Promise<void> {
    const networkScan = await freeMeshRange(spec, this.#interfaceName, this.#localPublicKey)
    const existingLink = linkNamed(networkScan, this.#interfaceName)
    this.#admitPeers(spec)
    const link = (await this.#ensureInterface(existingLink)) ? null : existingLink
    await this.#queue.run(() => this.#poll())

    const endpoints = this.#paths.all.flatMap(({ peer }) => peer.candidates)
    const commands = linkCommands(this.#interfaceName, link, spec, endpoints, networkScan)
    if (commands !== '') {
      this.#checkResult('ip', await runNetworkTool('ip', ['-batch', '-'], { text: commands }))
    }

    await this.#kernelRoutes.reconcile(spec, true)
    // TCP tunnels deliver the peers' datagrams to WireGuard's local UDP port. Allow tunnels only now that WireGuard has
    // bound that port, because another program could have been listening there before.
    this.#paths.allowTunnels(true)
  }

  /** Creates or adopts the WireGuard interface, and returns whether it was newly created. */
  async #ensureInterface(link: IpLink | null): Promise<boolean> {
    const { kind, isNew } = await ensureWireguardInterface(this.#interfaceName, link, () => this.#loop.wake())
    if (!isNew && this.#createdAt !== null) return false

    this.#createdAt = performance.now()
    if (isNew) for (const path of this.#paths.all) path.forget()

    const event = isNew ? 'mesh.interface.made' : 'mesh.interface.adopted'
    this.#options.count(event)
    this.#options.log('info', event, { interface: this.#interfaceName, kind })
    return isNew
  }

  #admitPeers(spec: MeshSpec): void {
    const { peers, refused } = selectUsablePeers(spec, this.#localPublicKey, this.#options.isClusterInternal)
    this.#paths.setPeers(peers, spec)
    for (const { id, reason } of refused) {
      this.#options.count('mesh.peer.refused')
      this.#options.log('warn', 'mesh.peer.refused', { id, reason })
    }
  }

  async #poll(): Promise<void> {
    const dump = await readWireguardDump(this.#interfaceName)
    if (dump === null) {
      throw toolFailedError(`wg show ${this.#interfaceName}`, 'there is no WireGuard interface of that name')
    }

    const now = performance.now()
    const wallMs = Date.now()
    this.#lastPolledAt = now

    const localEndpoints = listLocalEndpoints(this.#options.listenPort)
    const steps = this.#paths.all.map((path) => {
      const { publicKey } = path.peer
      const observedPeer = dump.peers.get(publicKey) ?? null
      return {
        path,
        // After a handshake collision, the side with the smaller public key restarts the handshake.
        step: path.computeStep(observedPeer, localEndpoints, this.#localPublicKey < publicKey, now, wallMs),
      }
    })

    const desiredPeers = steps.map(({ path: { peer }, step }) => ({
      publicKey: peer.publicKey,
      address: peer.address,
      podRanges: this.#podRoutes.get(peer.address) ?? [],
      endpoint: step.endpoint,
      restartsHandshake: step.restartsHandshake,
    }))
    await this.#configureWireguard(
      { publicKey: this.#localPublicKey, listenPort: this.#options.listenPort, peers: desiredPeers },
      dump,
    )

    this.#lans = this.#readLans()
    for (const { path, step } of steps) path.recordStep(step, this.#lans, now)

    this.#activity.recordPoll(readPacketCounters(this.#interfaceName), this.#paths.isDoubtful, now)
    this.#scheduledPollAt = Math.max(
      Math.min(now + this.#pollIntervalMs(now), this.#paths.punchAt),
      this.#earliestPollAt,
    )
    if (this.#createdAt !== null && now - this.#createdAt > INTERFACE_STABLE_AFTER_MS) this.#failures = 0
  }

  async #setEndpoint(peer: NodeId, endpoint: string | null, sendsImmediately: boolean): Promise<void> {
    const key = this.#paths.pathTo(peer)?.peer.publicKey
    if (key === undefined) return
    await this.#wgSet(endpointArguments(key, endpoint, sendsImmediately))
  }

  /**
   * Moves a working path to another endpoint. WireGuard replies to wherever the last packet came from, so packets that
   * are queued on a busy path undo the move. Draining stops the peer's traffic until each direction is empty.
   */
  async #move({ peer, isPunching }: PeerPath, { endpoint, drainMs }: Move): Promise<void> {
    if (isPunching || this.#paths.tunnelNetwork === null || this.#paths.pathTo(peer.id) === null) return
    this.#options.log('info', 'mesh.path.moving', { id: peer.id, endpoint, drainMs })

    try {
      if (drainMs > 0) {
        await this.#wgSet(['peer', peer.publicKey, 'allowed-ips', ''])
        await sleep(drainMs)
        await this.#setEndpoint(peer.id, endpoint, true)
        await sleep(drainMs)
      }
      await this.#setEndpoint(peer.id, endpoint, true)
    } finally {
      // The poll restores the allowed IPs.
      await this.#poll()
    }
  }

  /** Sends a keepalive on every working path, so that peers learn this machine's current address. */
  async #sendKeepalives(): Promise<void> {
    const paths = this.#paths.all.filter(({ isWorking, isPunching }) => isWorking && !isPunching)
    const args = paths.flatMap(({ peer }) => endpointArguments(peer.publicKey, null, true))
    if (args.length > 0) await this.#wgSet(args)
  }

  async #configureWireguard(desired: InterfaceSpec, dump: WireguardDump): Promise<void> {
    const probeKeys = this.#paths.probes.acceptedKeys(performance.now())
    const { args, needsKey } = wgSetArguments({ ...desired, probeKeys, beacons: this.#beacons }, dump)
    if (args.length === 0) return

    this.#options.count('mesh.wg.set')
    const secret = { secret: `${formatWireguardKey(this.#options.privateKey)}\n` }
    await this.#wgSet(args, needsKey ? secret : undefined)
  }

  async #wgSet(args: readonly string[], stdin?: { readonly secret: string }): Promise<void> {
    this.#checkResult('wg', await runNetworkTool('wg', ['set', this.#interfaceName, ...args], stdin))
  }

  #pollIntervalMs(now: number): number {
    const areAllWorking = this.#paths.all.every(({ isWorking }) => isWorking)
    const sinceChangeMs = now - this.#changedAt

    if (!areAllWorking && sinceChangeMs < FAST_POLL_DURATION_MS) return POLL_FAST_INTERVAL_MS
    if (this.#paths.all.some(({ preferred }) => preferred.isUnsettled)) return BETTER_PATH_PROBE_INTERVAL_MS
    if (areAllWorking) return POLL_IDLE_INTERVAL_MS
    return sinceChangeMs < PEER_OFFLINE_AFTER_MS ? POLL_UNREACHABLE_INTERVAL_MS : POLL_OFFLINE_INTERVAL_MS
  }

  #checkResult(tool: NetworkTool, outcome: ProgramOutcome): void {
    if (outcome.ok) return
    if (outcome.stderr.includes('Address already in use')) {
      this.#paths.allowTunnels(false)
      throw portTakenError(this.#options.listenPort)
    }
    throw toolFailedError(tool, outcome.stderr)
  }

  /** Recreates the mesh interface after it has disappeared: at once the first time, and with backoff after that. */
  #onInterfaceLost(now: number): void {
    this.#appliedSpec = null
    for (const path of this.#paths.all) path.forget()
    this.#options.count('mesh.interface.lost')
    this.#options.log('warn', 'mesh.interface.lost', { interface: this.#interfaceName })

    this.#failures += 1
    this.#retryAt = this.#failures === 1 ? now : now + this.#backOffMs()
  }

  #recordFailure(problem: HostProblem): void {
    this.#failures += 1
    const delayMs = problem.code === 'mesh.range-overlap' ? OVERLAP_RETRY_INTERVAL_MS : this.#backOffMs()
    this.#retryAt = performance.now() + delayMs

    if (this.#problem?.code !== problem.code) {
      this.#options.count('mesh.problem')
      this.#options.log('warn', problem.code, { message: problem.message, hint: problem.hint })
    }
    this.#problem = problem
  }

  #backOffMs(): number {
    return backOffMs(this.#failures, MESH_BACKOFF_MIN_MS, MESH_BACKOFF_MAX_MS)
  }

  #clearProblem(): void {
    if (this.#problem === null) return
    this.#options.log('info', 'mesh.problem.solved', { code: this.#problem.code })
    this.#problem = null
  }

  #pathProblems({ peers }: MeshSpec): HostProblem[] {
    const paths = peers.flatMap(({ id, name }) => {
      const endpoint = this.#paths.pathTo(id)?.preferred.degradedEndpoint ?? null
      if (endpoint === null) return []
      const network = findLan(endpoint, this.#lans)?.name ?? 'a router or VPN'
      return { machine: name, via: `${hostOfEndpoint(endpoint)} via ${network}` }
    })
    return paths.length === 0 ? [] : [suboptimalPathsProblem(paths)]
  }

  #reportState(spec: MeshSpec): void {
    const isDisabled = spec.mode === 'none'
    const hasAddress = this.#appliedSpec?.address === spec.address
    const address = hasAddress && !isDisabled ? spec.address : null
    if (address !== this.#address) {
      this.#address = address
      this.#onAddress(address)
    }

    const observedState: ObservedMeshState = {
      up: isDisabled || hasAddress,
      peers: spec.peers.map(({ id }) => {
        if (isDisabled) return this.#paths.observedWithoutMesh(id)
        return this.#paths.pathTo(id)?.observedState ?? { id, path: 'none' }
      }),
      problems: this.#problem === null ? this.#pathProblems(spec) : [this.#problem],
    }

    if (JSON.stringify(observedState) === JSON.stringify(this.#observedState)) return
    this.#observedState = observedState
    this.#options.onObservedState(observedState)
  }
}
