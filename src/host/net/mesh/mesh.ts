/**
 * Reconciles this machine's WireGuard interface with the desired state (MeshOrder) using `ip` and `wg`, and reports the
 * observed state (MeshFacts). A single loop makes one change at a time and retries failures.
 */
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../../core/base/back-off.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { MeshFacts, MeshOrder } from '../../../core/plan/orders.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { ProgramOutcome } from '../../base/run-program.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { keyText, wireguardPublicKey } from '../../state/identity/wireguard-keys.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { ownEndpoints } from './endpoints.ts'
import { InterfaceActivity } from './interface-activity.ts'
import { KernelRoutes } from './kernel-routes.ts'
import { lesserPaths, portTaken, problemOf, toolFailed } from './mesh-problems.ts'
import {
  BETTER_PROBE_MS,
  FAST_PHASE_MS,
  MISSING_PHASE_MS,
  OVERLAP_RETRY_MS,
  POLL_ABSENT_MS,
  POLL_FAST_MS,
  POLL_MISSING_MS,
  POLL_QUIET_MS,
  PRESENCE_MS,
  RETRY_MAX_MS,
  RETRY_MIN_MS,
  STABLE_MS,
} from './mesh-timing.ts'
import type { TunnelNetwork } from './nat-traversal/peer-tunnel.ts'
import { type IpLink, linkCommands, linkNamed } from './network-survey.ts'
import { type NetworkTool, runNetworkTool } from './network-tools.ts'
import type { NatTypeOf, PeerPath, RouteChange } from './peer-path.ts'
import { PeerPaths } from './peer-paths.ts'
import { type PodRoutes, podRoutesIn, readKernelRoutes, uplinksIn } from './pod-routes.ts'
import { type Lan, lanOf, readLans } from './preferred-path/lans.ts'
import type { Move } from './preferred-path/preferred-path.ts'
import { freeMeshRange } from './range-conflict.ts'
import { addressesOutsideMesh, Roaming } from './roaming.ts'
import { hostOfEndpoint, interfaceOrderKey, trafficOf, usablePeers } from './usable-peers.ts'
import {
  beaconArguments,
  endpointArguments,
  type PeerTraffic,
  type WantedInterface,
  type WireguardDump,
  wgSetArguments,
} from './wg.ts'
import {
  isInterfaceUp,
  makeInterface,
  readDump,
  readPacketCounters,
  removeInterface,
  removeInterfaceIfThere,
} from './wireguard-interface.ts'

export interface Mesh {
  apply(order: MeshOrder): void
  facts(): MeshFacts
  /** Gives the mesh access to libp2p, over which it tunnels WireGuard traffic to peers that direct UDP cannot reach. */
  join(network: TunnelNetwork, natOf: NatTypeOf): Promise<void>
  /** Calls the listener with the mesh address now and on each change, or with null while it is not assigned. */
  watchAddress(listener: AddressListener): void
  traffic(): Promise<readonly PeerTraffic[]>
  routes(): ReadonlyMap<NodeId, readonly RouteChange[]>
  /** Returns the source endpoint of each peer's WireGuard packets, as this machine observes it. */
  endpoints(): Promise<ReadonlyMap<NodeId, string>>
  /**
   * Makes WireGuard send handshakes to `endpoint` by adding a dummy peer. The receiver can then report this machine's
   * public UDP port, like a STUN server. A null endpoint stops the handshakes.
   */
  beacon(publicKey: string, endpoint: string | null): Promise<void>
  /** Whether the mesh is disabled with `vpn: {mode: none}`. */
  isUnwanted(): boolean
  /** Stops reconciling. With `keep`, the interface and its wireguard-go stay up for the next daemon run. */
  stop(keep: boolean): Promise<void>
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
  readonly isInside: IsClusterInternal
  services(): readonly string[]
  /** Whether pod traffic to other machines is routed outside the WireGuard interface, as it can be with k0s. */
  podsBypassMesh(): boolean
  onFacts(facts: MeshFacts): void
  readonly log: WriteLog
  count(counter: string): void
}

/** Starts the mesh reconciler. Only invalid options throw; other failures are reported in `MeshFacts.problems`. */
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
  readonly #name: string
  readonly #ownKey: string
  readonly #loop: ControllerLoop
  #order: MeshOrder | null = null
  #applied: MeshOrder | null = null
  readonly #paths: PeerPaths
  readonly #queue = new SerialQueue()
  readonly routes = () => this.#paths.changes
  readonly #activity = new InterfaceActivity()
  readonly #roaming: Roaming
  readonly #kernelRoutes: KernelRoutes
  readonly #beacons = new Set<string>()
  #routes = ''
  #uplinks = ''
  #lans: readonly Lan[] = []
  #podRoutes: PodRoutes = new Map()
  #problem: HostProblem | null = null
  #facts: MeshFacts = { up: false, peers: [], problems: [] }
  #address: string | null = null
  #onAddress: AddressListener = () => undefined
  /** The `wg show` call in progress. Concurrent callers share its result. */
  #reading: Promise<WireguardDump | null> | null = null
  #madeAt: number | null = null
  #changedAt = 0
  #pollAt = 0
  #polledAt = 0
  #isPollRequested = false
  /**
   * When to retry configuring the mesh interface after a failure. Only the configuration waits for this time: the
   * reconcile loop keeps running, so that the interface is still monitored.
   */
  #retryAt = 0
  #failures = 0

  constructor(options: MeshOptions) {
    this.#options = options
    this.#name = options.interfaceName
    this.#ownKey = keyText(wireguardPublicKey(options.privateKey))
    this.#roaming = new Roaming(() => this.#paths.network?.suspect(null))
    this.#kernelRoutes = new KernelRoutes(options)
    this.#paths = new PeerPaths({
      ...options,
      wireguardPort: options.listenPort,
      setEndpoint: (peer, endpoint, isNow) => this.#queue.run(() => this.#setEndpoint(peer, endpoint, isNow)),
      endpoint: async (peer) => {
        const key = this.#paths.to(peer)?.peer.publicKey ?? ''
        return (await readDump(this.#name))?.peers.get(key)?.endpoint ?? null
      },
      move: (path, move) => this.#queue.run(() => this.#move(path, move)),
      routes: () => this.#routes,
      uplinks: () => this.#uplinks,
      onNews: () => {
        this.#isPollRequested = true
        this.#loop.wake()
      },
    })
    this.#loop = new ControllerLoop({ isCoalesced: true, reconcile: () => this.#pass() })
  }

  apply(order: MeshOrder): void {
    for (const { id, session } of order.peers) {
      this.#paths.to(id)?.noteSession(session, this.#address !== null)
    }
    if (this.#order !== null && interfaceOrderKey(order) === interfaceOrderKey(this.#order)) return
    this.#order = order
    this.#retryAt = 0
    this.#loop.wake()
  }

  facts(): MeshFacts {
    return this.#facts
  }

  join(network: TunnelNetwork, natOf: NatTypeOf): Promise<void> {
    return this.#paths.join(network, natOf)
  }

  watchAddress(listener: AddressListener): void {
    this.#onAddress = listener
    listener(this.#address)
  }

  isUnwanted(): boolean {
    return this.#order?.mode === 'none'
  }

  async endpoints(): Promise<ReadonlyMap<NodeId, string>> {
    const settled = this.#paths.all.filter(({ isPunching }) => !isPunching)
    const dump = await this.#read()
    return new Map(
      settled.flatMap(({ peer: { id, publicKey }, isPunching }) => {
        const peer = dump?.peers.get(publicKey)
        // Skip a peer before its first handshake and during hole punching. At those times, WireGuard shows an endpoint
        // that muster is still trying, which may not be the peer's real address.
        return peer?.endpoint == null || peer.handshakeS === null || isPunching
          ? []
          : [[id, peer.endpoint] as const]
      }),
    )
  }

  async beacon(publicKey: string, endpoint: string | null): Promise<void> {
    const isKnown = this.#beacons.delete(publicKey)
    if (this.#address === null || (endpoint === null && !isKnown)) return
    if (endpoint !== null) this.#beacons.add(publicKey)
    await this.#queue.run(() => this.#wgSet(beaconArguments(publicKey, endpoint)))
  }

  #read(): Promise<WireguardDump | null> {
    if (this.#address === null) return Promise.resolve(null)
    this.#reading ??= readDump(this.#name)
      .catch(() => null)
      .finally(() => {
        this.#reading = null
      })
    return this.#reading
  }

  async traffic(): Promise<readonly PeerTraffic[]> {
    const dump = await this.#read()
    return trafficOf(
      this.#paths.all.map(({ peer }) => peer),
      dump,
    )
  }

  async stop(keep: boolean): Promise<void> {
    await this.#loop.stop()
    this.#paths.stop()
    await this.#queue.idle()
    if (keep) return
    await removeInterface(this.#name).catch((error: unknown) => {
      const { code, message, hint } = problemOf(error)
      this.#options.log('warn', code, { message, hint })
    })
  }

  async #pass(): Promise<number> {
    const order = this.#order
    if (order !== null) {
      await this.#reconcile(order)
      this.#report(order)
    }
    return this.#sleepMs()
  }

  #sleepMs(): number {
    const isReconciled = this.#applied === this.#order && this.#problem === null
    const due = isReconciled ? this.#nextPollAt : this.#retryAt
    const isDirect = this.#paths.all.every(({ kind }) => kind === 'direct')
    return Math.min(Math.max(due - performance.now(), 0), isDirect ? this.#activity.restMs : PRESENCE_MS)
  }

  async #reconcile(order: MeshOrder): Promise<void> {
    const now = performance.now()
    const none = order.mode === 'none'
    try {
      const interfaces = networkInterfaces()
      if (this.#applied === order && !none && !isInterfaceUp(this.#name, order.address, interfaces)) {
        this.#onInterfaceLost(now)
      }
      const isRerouted = !none && this.#refreshRoutes(order)
      const localAddresses = addressesOutsideMesh(this.#name, interfaces, this.#options.isInside)
      if (!none && this.#roaming.isDue(localAddresses, this.#paths.connected, now)) {
        await this.#queue.run(() => this.#sendKeepalives())
      }
      if (this.#applied !== order || this.#problem !== null) {
        if (now < this.#retryAt) return
        await (none ? this.#tearDown(order) : this.#bringUp(order))
        this.#applied = order
        this.#changedAt = performance.now()
        this.#pollAt = this.#changedAt + (none ? POLL_QUIET_MS : POLL_FAST_MS)
        this.#clearProblem()
      } else if (isRerouted || now >= this.#nextPollAt || (!none && this.#mayHaveDeadPath(now))) {
        this.#pollAt = now + POLL_QUIET_MS
        this.#isPollRequested = false
        if (!none) await this.#queue.run(() => this.#poll())
      }
      if (this.#applied === order && !none) await this.#kernelRoutes.reconcile(order, false)
    } catch (error) {
      this.#fail(problemOf(error))
    }
  }

  /**
   * Whether the mesh interface's packet counters suggest that a peer has stopped answering. Returns false until libp2p
   * has started, because muster could not yet fall back to tunnelling the traffic over libp2p.
   */
  #mayHaveDeadPath(now: number): boolean {
    return this.#paths.network !== null && this.#activity.isDue(readPacketCounters(this.#name), now)
  }

  #refreshRoutes({ cidr }: MeshOrder): boolean {
    const routes = readKernelRoutes()
    if (routes === this.#routes) return false
    this.#routes = routes
    this.#isPollRequested ||= JSON.stringify(this.#readLans()) !== JSON.stringify(this.#lans)
    this.#uplinks = JSON.stringify(uplinksIn(routes))
    const before = JSON.stringify([...this.#podRoutes])
    this.#podRoutes = podRoutesIn(routes, this.#name, cidr)
    return JSON.stringify([...this.#podRoutes]) !== before
  }

  #readLans(): Lan[] {
    return readLans(this.#options.listenIps ?? ['0.0.0.0', '::'], networkInterfaces())
  }

  get #nextPollAt(): number {
    return this.#isPollRequested ? this.#earliestPollAt : this.#pollAt
  }

  /** The earliest time for the next `wg show`. Peers can trigger these polls, so their rate must be limited. */
  get #earliestPollAt(): number {
    return this.#polledAt + POLL_FAST_MS
  }

  /** If the mesh is disabled, removes the interface that an earlier configuration or daemon run left behind. */
  async #tearDown(order: MeshOrder): Promise<void> {
    // Skip the teardown if the mesh was already disabled. Otherwise it would be repeated on every membership change.
    if (this.#applied?.mode === 'none') return
    this.#paths.allowTunnels(false)
    this.#paths.admit([], order)
    await removeInterfaceIfThere(this.#name)
  }

  async #bringUp(order: MeshOrder): Promise<void> {
    const seen = await freeMeshRange(order, this.#name, this.#ownKey)
    const found = linkNamed(seen, this.#name)
    this.#admit(order)
    const link = (await this.#make(found)) ? null : found
    await this.#queue.run(() => this.#poll())
    const endpoints = this.#paths.all.flatMap(({ peer }) => peer.candidates)
    const lines = linkCommands(this.#name, link, order, endpoints, seen)
    if (lines !== '') this.#checkResult('ip', await runNetworkTool('ip', ['-batch', '-'], { text: lines }))
    await this.#kernelRoutes.reconcile(order, true)
    // TCP tunnels deliver the peers' datagrams to WireGuard's local UDP port. Allow tunnels only now that WireGuard has
    // bound that port, because another program could have been listening there before.
    this.#paths.allowTunnels(true)
  }

  async #make(link: IpLink | null): Promise<boolean> {
    const { kind, fresh } = await makeInterface(this.#name, link, () => this.#loop.wake())
    if (!fresh && this.#madeAt !== null) return false
    this.#madeAt = performance.now()
    if (fresh) for (const path of this.#paths.all) path.forget()
    const event = fresh ? 'mesh.interface.made' : 'mesh.interface.adopted'
    this.#options.count(event)
    this.#options.log('info', event, { interface: this.#name, kind })
    return fresh
  }

  #admit(order: MeshOrder): void {
    const { peers, refused } = usablePeers(order, this.#ownKey, this.#options.isInside)
    this.#paths.admit(peers, order)
    for (const { id, reason } of refused) {
      this.#options.count('mesh.peer.refused')
      this.#options.log('warn', 'mesh.peer.refused', { id, reason })
    }
  }

  async #poll(): Promise<void> {
    const dump = await readDump(this.#name)
    if (dump === null) {
      throw toolFailed(`wg show ${this.#name}`, 'there is no WireGuard interface of that name')
    }
    const now = performance.now()
    const wall = Date.now()
    this.#polledAt = now
    const own = ownEndpoints(this.#options.listenPort)
    const steps = this.#paths.all.map((path) => {
      const { publicKey } = path.peer
      const seen = dump.peers.get(publicKey) ?? null
      return { path, step: path.next(seen, own, this.#ownKey < publicKey, now, wall) }
    })
    const wanted = steps.map(({ path: { peer }, step }) => ({
      publicKey: peer.publicKey,
      address: peer.address,
      behind: this.#podRoutes.get(peer.address) ?? [],
      endpoint: step.endpoint,
      isAnew: step.isAnew,
    }))
    await this.#set({ publicKey: this.#ownKey, listenPort: this.#options.listenPort, peers: wanted }, dump)

    this.#lans = this.#readLans()
    for (const { path, step } of steps) path.take(step, this.#lans, now)
    this.#activity.recordPoll(readPacketCounters(this.#name), this.#paths.isDoubtful, now)
    this.#pollAt = Math.max(Math.min(now + this.#pollMs(now), this.#paths.punchAt), this.#earliestPollAt)
    if (this.#madeAt !== null && now - this.#madeAt > STABLE_MS) this.#failures = 0
  }

  async #setEndpoint(peer: NodeId, endpoint: string | null, isNow: boolean): Promise<void> {
    const key = this.#paths.to(peer)?.peer.publicKey
    if (key === undefined) return
    await this.#wgSet(endpointArguments(key, endpoint, isNow))
  }

  /**
   * Moves a working path to another endpoint. WireGuard replies to wherever the last packet came from, so packets that
   * are queued on a busy path undo the move. Draining stops the peer's traffic until each direction is empty.
   */
  async #move({ peer, isPunching }: PeerPath, { endpoint, drainMs }: Move): Promise<void> {
    if (isPunching || this.#paths.tunnelNetwork === null || this.#paths.to(peer.id) === null) return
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

  async #set(wanted: WantedInterface, dump: WireguardDump): Promise<void> {
    const probeKeys = this.#paths.probes.acceptedKeys(performance.now())
    const { args, needsKey } = wgSetArguments({ ...wanted, probeKeys, beacons: this.#beacons }, dump)
    if (args.length === 0) return
    this.#options.count('mesh.wg.set')
    const secret = { secret: `${keyText(this.#options.privateKey)}\n` }
    await this.#wgSet(args, needsKey ? secret : undefined)
  }

  async #wgSet(args: readonly string[], stdin?: { readonly secret: string }): Promise<void> {
    this.#checkResult('wg', await runNetworkTool('wg', ['set', this.#name, ...args], stdin))
  }

  #pollMs(now: number): number {
    const areAllWorking = this.#paths.all.every(({ isWorking }) => isWorking)
    const since = now - this.#changedAt
    if (!areAllWorking && since < FAST_PHASE_MS) return POLL_FAST_MS
    if (this.#paths.all.some(({ preferred }) => preferred.isUnsettled)) return BETTER_PROBE_MS
    if (areAllWorking) return POLL_QUIET_MS
    return since < MISSING_PHASE_MS ? POLL_MISSING_MS : POLL_ABSENT_MS
  }

  #checkResult(tool: NetworkTool, outcome: ProgramOutcome): void {
    if (outcome.ok) return
    if (outcome.stderr.includes('Address already in use')) {
      this.#paths.allowTunnels(false)
      throw portTaken(this.#options.listenPort)
    }
    throw toolFailed(tool, outcome.stderr)
  }

  /** Recreates the mesh interface after it has disappeared: at once the first time, and with backoff after that. */
  #onInterfaceLost(now: number): void {
    this.#applied = null
    for (const path of this.#paths.all) path.forget()
    this.#options.count('mesh.interface.lost')
    this.#options.log('warn', 'mesh.interface.lost', { interface: this.#name })
    this.#failures += 1
    this.#retryAt = this.#failures === 1 ? now : now + this.#backOffMs()
  }

  #fail(problem: HostProblem): void {
    this.#failures += 1
    const pause = problem.code === 'mesh.range-overlap' ? OVERLAP_RETRY_MS : this.#backOffMs()
    this.#retryAt = performance.now() + pause
    if (this.#problem?.code !== problem.code) {
      this.#options.count('mesh.problem')
      this.#options.log('warn', problem.code, { message: problem.message, hint: problem.hint })
    }
    this.#problem = problem
  }

  #backOffMs(): number {
    return backOffMs(this.#failures, RETRY_MIN_MS, RETRY_MAX_MS)
  }

  #clearProblem(): void {
    if (this.#problem === null) return
    this.#options.log('info', 'mesh.problem.solved', { code: this.#problem.code })
    this.#problem = null
  }

  #pathProblems({ peers }: MeshOrder): HostProblem[] {
    const paths = peers.flatMap(({ id, name }) => {
      const endpoint = this.#paths.to(id)?.preferred.lesser ?? null
      if (endpoint === null) return []
      return `${name} at ${hostOfEndpoint(endpoint)} via ${lanOf(endpoint, this.#lans)?.name ?? 'a router or VPN'}`
    })
    return paths.length === 0 ? [] : [lesserPaths(paths)]
  }

  #report(order: MeshOrder): void {
    const none = order.mode === 'none'
    const hasAddress = this.#applied?.address === order.address
    const address = hasAddress && !none ? order.address : null
    if (address !== this.#address) {
      this.#address = address
      this.#onAddress(address)
    }
    const facts: MeshFacts = {
      up: none || hasAddress,
      peers: order.peers.map(({ id }) => {
        if (none) return this.#paths.factsWithoutMesh(id)
        return this.#paths.to(id)?.facts ?? { id, path: 'none' }
      }),
      problems: this.#problem === null ? this.#pathProblems(order) : [this.#problem],
    }
    if (JSON.stringify(facts) === JSON.stringify(this.#facts)) return
    this.#facts = facts
    this.#options.onFacts(facts)
  }
}
