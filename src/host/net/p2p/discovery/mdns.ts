/**
 * Discovers peers with mDNS. By default every node answers every query, which costs 3 kB per query with ten nodes.
 * Queries therefore back off exponentially once a cluster exists, and mdns-pacing.ts lets only some nodes answer.
 */
import type { RemoteInfo } from 'node:dgram'
import type { PeerDiscovery, Startable } from '@libp2p/interface'
import { type MulticastDNSComponents, mdns } from '@libp2p/mdns'
import type { MulticastDNS } from 'multicast-dns'
import { nextBackOffMs } from '../../../../core/base/back-off.ts'
import { isOnLocalNetwork } from '../addresses/addresses.ts'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import { type MulticastInterfaces, multicastInterfaces, sendFromEach } from './mdns-interfaces.ts'
import { mdnsGroupOn, openIpv6Mdns } from './mdns-ipv6.ts'
import { MdnsPacing } from './mdns-pacing.ts'

/** The longest interval that a timer supports. It disables libp2p's periodic mDNS queries, as muster sends its own. */
const TIMER_MAX_MS = 2 ** 31 - 1
/** The first mDNS query is repeated quickly, because machines that start together may not be listening yet. */
const FIRST_QUERY_INTERVAL_MS = 250
/**
 * The maximum mDNS query interval while this node has no peers. It is short, because unanswered queries cost little.
 */
const NO_PEERS_QUERY_INTERVAL_MS = 5_000
/**
 * The maximum mDNS query interval once this node has peers. It can be long because new machines send their own queries.
 */
const QUERY_INTERVAL_MAX_MS = 300_000
/**
 * The maximum mDNS query interval while this node and its peers may form a cluster. Machines behind a late link must be
 * found within STABLE_DISCOVERY_WINDOW_MS, or they form a second cluster.
 */
const FORMING_QUERY_INTERVAL_MS = 1_000
const PEER_NAME_BYTES = 8
/** Limits an mDNS response to one unfragmented datagram. */
const ANSWER_BYTES_MAX = 1_400
const ANSWER_HEADER_BYTES = 13
/** With this many peers, mDNS queries drop to the slowest rate, because those peers know all the other machines. */
const ENOUGH_PEERS = 16

export interface MdnsDiscovery {
  begin(listener: MdnsListener): Promise<void>
  /** Reopens the mDNS sockets and sends a new query. Call it after this machine's IP addresses have changed. */
  renew(): Promise<void>
  /** Switches to the mDNS service name that is derived from the new network token after a rotation. */
  retag(tag: string): Promise<void>
  error(): Error | null
  end(): Promise<void>
}

export interface MdnsListener {
  onPeer(peer: string, addresses: readonly string[]): void
  peerCount(): number
  isConnected(peer: string): boolean
  /** Estimates how many machines of this network are running, on any LAN. */
  runningCount(): number
  isForming(): boolean
}

const NO_LISTENER: MdnsListener = {
  onPeer: () => undefined,
  peerCount: () => 0,
  isConnected: () => false,
  runningCount: () => 0,
  isForming: () => false,
}

/** Returns the interval until the next query. It doubles up to a limit that depends on the number of peers. */
export function nextPauseMs(intervalMs: number, peerCount: number, isForming: boolean): number {
  if (isForming && peerCount > 0) return nextBackOffMs(intervalMs, FORMING_QUERY_INTERVAL_MS)
  if (peerCount >= ENOUGH_PEERS) return QUERY_INTERVAL_MAX_MS
  return nextBackOffMs(intervalMs, peerCount === 0 ? NO_PEERS_QUERY_INTERVAL_MS : QUERY_INTERVAL_MAX_MS)
}

/** Exposes the internal socket of @libp2p/mdns, which has no public method for sending a query on demand. */
interface MdnsService extends PeerDiscovery, Startable {
  readonly mdns?: {
    query(question: MdnsQuestion): void
    on(event: 'packet', listener: (packet: unknown, from: RemoteInfo) => void): void
    on(event: 'query', listener: QueryListener): void
    on(event: 'response', listener: ResponseListener): void
    listeners(event: 'response'): ResponseListener[]
    listeners(event: 'query'): QueryListener[]
    removeListener(event: 'response', listener: ResponseListener): void
    removeListener(event: 'query', listener: QueryListener): void
    on(event: 'error', listener: (error: Error) => void): void
    respond(answers: readonly MdnsAnswer[], to?: RemoteInfo): void
    emit(event: string, ...args: readonly unknown[]): boolean
  }
}

type MdnsSocket = NonNullable<MdnsService['mdns']>
type QueryListener = (packet: { questions: readonly { readonly name: string }[] }, from: RemoteInfo) => void
type ResponseListener = (
  packet: { answers: readonly { readonly name: string; readonly data: unknown }[] },
  from: RemoteInfo,
) => void

interface MdnsQuestion {
  questions: { name: string; type: 'PTR' }[]
}

interface MdnsAnswer {
  readonly name: string
  readonly type: 'PTR' | 'TXT'
  readonly class?: 'IN'
  readonly ttl?: number
  readonly data: string
}

/** Adds the public addresses that @libp2p/mdns omits from a response, because some LANs use only public addresses. */
export function withAllAddresses(
  answers: readonly MdnsAnswer[],
  localAddresses: readonly string[],
): readonly MdnsAnswer[] {
  const [pointerRecord] = answers
  if (pointerRecord === undefined) return answers

  const allAnswers = [...answers]
  let bytes = allAnswers.reduce((sum, answer) => sum + answerSizeBytes(answer), 0)
  for (const address of localAddresses) {
    const data = `dnsaddr=${address}`
    const answer: MdnsAnswer = { name: pointerRecord.data, type: 'TXT', class: 'IN', ttl: 120, data }
    if (allAnswers.some((existing) => existing.data === data)) continue
    bytes += answerSizeBytes(answer)
    if (bytes > ANSWER_BYTES_MAX) break
    allAnswers.push(answer)
  }
  return allAnswers
}

/** The peer ID in an address record: `dnsaddr=/ip4/192.0.2.1/tcp/7946/p2p/12D3…`. */
const peerIdInRecord = (data: unknown): string => String(data).split('/p2p/')[1] ?? ''

const buildQuestion = (tag: string): MdnsQuestion => ({ questions: [{ name: tag, type: 'PTR' }] })

const answerSizeBytes = ({ name, data }: MdnsAnswer): number =>
  ANSWER_HEADER_BYTES + name.length + data.length

/** Creates the mDNS service. libp2p does not start it: the caller calls `begin` once the node is listening. */
export function createMdnsDiscovery(
  tag: string,
  formerTags: readonly string[],
  isClusterInternal: IsClusterInternal,
): (components: MulticastDNSComponents) => MdnsDiscovery {
  const peerName = Buffer.from(crypto.getRandomValues(new Uint8Array(PEER_NAME_BYTES))).toString('hex')
  return (components) => {
    const createService = (serviceTag: string): MdnsService =>
      mdns({ serviceTag, interval: TIMER_MAX_MS, peerName })(components) as MdnsService

    const local: LocalAddresses = {
      addresses: () => components.addressManager.getAddresses().map(String),
      interfaces: () => multicastInterfaces(isClusterInternal),
    }
    const querier = new MdnsQuerier(createService, local, formerTags[0] ?? tag)
    for (const newerTag of [...formerTags.slice(1), tag]) void querier.retag(newerTag)
    return querier
  }
}

interface LocalAddresses {
  addresses(): readonly string[]
  interfaces(): MulticastInterfaces
}

class MdnsQuerier implements MdnsDiscovery {
  readonly #createService: (tag: string) => MdnsService
  readonly #local: LocalAddresses
  #service: MdnsService
  #tag: string
  /**
   * The mDNS services for old network tokens, by service name. They let a machine that missed a rotation find the
   * network, which then either admits the machine or rejects its token.
   */
  readonly #formerServices = new Map<string, MdnsService>()
  #listener = NO_LISTENER
  #queryIntervalMs = FIRST_QUERY_INTERVAL_MS
  #lastQueryAt = 0
  /** The pacing for the current network token. */
  #pacing = new MdnsPacing(performance.now())
  #timer: NodeJS.Timeout | undefined
  #error: Error | null = null
  #isRunning = false
  readonly #ipv6Sockets = new Map<MdnsSocket, MulticastDNS>()

  constructor(createService: (tag: string) => MdnsService, local: LocalAddresses, tag: string) {
    this.#createService = createService
    this.#local = local
    this.#service = this.#serviceFor(tag)
    this.#tag = tag
  }

  async begin(listener: MdnsListener): Promise<void> {
    this.#listener = listener
    this.#isRunning = true
    await this.#startQuerying()
  }

  async renew(): Promise<void> {
    if (!this.#isRunning) return
    await this.#stopAll()
    if (this.#isRunning) await this.#startQuerying()
  }

  async retag(tag: string): Promise<void> {
    if (tag === this.#tag) return
    this.#formerServices.set(this.#tag, this.#service)
    this.#tag = tag
    this.#service = this.#serviceFor(tag)
    await this.#stopFormerService(tag)
    if (this.#isRunning) await this.#startQuerying()
  }

  /** Stops the service of an old network token that is current again, because a new service has replaced it. */
  async #stopFormerService(tag: string): Promise<void> {
    const service = this.#formerServices.get(tag)
    this.#formerServices.delete(tag)
    if (service?.mdns === undefined) return

    this.#ipv6Sockets.get(service.mdns)?.destroy()
    this.#ipv6Sockets.delete(service.mdns)
    await service.stop()
  }

  #serviceFor(tag: string): MdnsService {
    const service = this.#createService(tag)
    service.addEventListener('peer', ({ detail }) => {
      this.#listener.onPeer(detail.id.toString(), detail.multiaddrs.map(String))
    })
    return service
  }

  /** Sends an mDNS query and schedules a quick repeat, because the first may be lost or sent before a route exists. */
  async #startQuerying(): Promise<void> {
    clearTimeout(this.#timer)
    this.#queryIntervalMs = FIRST_QUERY_INTERVAL_MS
    await this.#open()
    clearTimeout(this.#timer)
    if (this.#isRunning) this.#scheduleQuery()
  }

  error(): Error | null {
    return this.#error
  }

  async end(): Promise<void> {
    this.#isRunning = false
    clearTimeout(this.#timer)
    await this.#stopAll()
  }

  async #stopAll(): Promise<void> {
    for (const ipv6Socket of this.#ipv6Sockets.values()) ipv6Socket.destroy()
    this.#ipv6Sockets.clear()
    for (const service of [this.#service, ...this.#formerServices.values()]) await service.stop()
  }

  async #open(): Promise<void> {
    this.#error = null
    // Each network token, old or current, has its own socket on the mDNS port. Open the current token's socket last,
    // because the kernel delivers unicast responses only to the socket that was bound last.
    for (const [tag, service] of [...this.#formerServices, [this.#tag, this.#service] as const]) {
      await service.start()
      this.#adaptService(service, tag)
    }

    this.#lastQueryAt = performance.now()
    this.#service.mdns?.on('query', ({ questions }) => {
      if (questions.some(({ name }) => name === this.#tag)) this.#lastQueryAt = performance.now()
    })
    this.#service.mdns?.on('error', (error) => {
      this.#error = error
    })
  }

  #adaptService({ mdns }: MdnsService, tag: string): void {
    if (mdns === undefined || this.#ipv6Sockets.has(mdns)) return

    const ipv6Socket = openIpv6Mdns(this.#local.interfaces().allIpv6)
    for (const event of ['packet', 'query', 'response']) {
      ipv6Socket.on(event, (...args: readonly unknown[]) => mdns.emit(event, ...args))
    }
    this.#ipv6Sockets.set(mdns, ipv6Socket)
    const pacing = new MdnsPacing(performance.now())
    if (tag === this.#tag) this.#pacing = pacing
    this.#filterIncoming(mdns, tag, pacing)
    this.#sendOnAllInterfaces(mdns, ipv6Socket)

    // @libp2p/mdns sent its initial query only on the interface of the IPv4 default route. If this machine has other
    // interfaces, repeat the query on all of them.
    const interfaces = this.#local.interfaces()
    if (interfaces.ipv4Addresses.length > 1 || interfaces.ipv6Only.length > 0) mdns.query(buildQuestion(tag))
  }

  /** Ignores the responses of connected peers and most queries, to save CPU time. */
  #filterIncoming(mdns: MdnsSocket, tag: string, pacing: MdnsPacing): void {
    for (const handleResponse of mdns.listeners('response')) {
      mdns.removeListener('response', handleResponse)
      mdns.on('response', (packet, from) => {
        if (packet.answers.some(({ name }) => name === tag))
          pacing.recordResponse(from.address, performance.now())
        if (!packet.answers.some(({ data }) => this.#listener.isConnected(peerIdInRecord(data)))) {
          handleResponse(packet, from)
        }
      })
    }

    for (const handleQuery of mdns.listeners('query')) {
      mdns.removeListener('query', handleQuery)
      mdns.on('query', (packet, from) => {
        if (!packet.questions.some(({ name }) => name === tag)) return
        if (pacing.shouldAnswer(from.address, this.#listener.runningCount(), performance.now()))
          handleQuery(packet, from)
      })
    }
  }

  /**
   * Sends queries and responses on all interfaces. Responses also go to the querier by unicast, because some switches
   * and access points lose group memberships, so that a machine can send multicast but not receive it.
   */
  #sendOnAllInterfaces(mdns: MdnsSocket, ipv6Socket: MulticastDNS): void {
    let querier: RemoteInfo | null = null
    mdns.on('packet', (_, from) => {
      querier = from
    })

    const query = mdns.query.bind(mdns)
    const respond = mdns.respond.bind(mdns)

    mdns.query = (question) => {
      const interfaces = this.#local.interfaces()
      if (interfaces.ipv4Addresses.length === 0) query(question)
      sendFromEach(interfaces.ipv4Addresses, (socket, onSent) => socket.query(question, onSent))
      // If IPv4 has found no peers, query over IPv6 on all interfaces, because the peers may have only IPv6.
      const hasFoundNoPeers =
        this.#queryIntervalMs > FIRST_QUERY_INTERVAL_MS && this.#listener.peerCount() === 0
      for (const nic of hasFoundNoPeers ? interfaces.allIpv6 : interfaces.ipv6Only) {
        ipv6Socket.query(question, mdnsGroupOn(nic))
      }
    }

    mdns.respond = (baseAnswers) => {
      const answers = withAllAddresses(baseAnswers, this.#local.addresses())
      const interfaces = this.#local.interfaces()
      if (interfaces.ipv4Addresses.length === 0) respond(answers)
      sendFromEach(interfaces.ipv4Addresses, (socket, onSent) => socket.respond([...answers], onSent))
      for (const nic of interfaces.ipv6Only) ipv6Socket.respond([...answers], mdnsGroupOn(nic))

      // Send unicast responses only to local subnets, because the source address may be spoofed.
      if (querier === null || !isOnLocalNetwork(querier.address)) return
      if (querier.family === 'IPv6') ipv6Socket.respond([...answers], querier)
      else respond(answers, querier)
    }
  }

  #scheduleQuery(): void {
    const delayMs = this.#queryIntervalMs * (0.75 + Math.random() / 2)
    this.#timer = setTimeout(() => {
      // Skip this mDNS query if another node sent one recently. Responses are multicast, so we received them too.
      const now = performance.now()
      if (now - this.#lastQueryAt >= this.#queryIntervalMs / 2 && this.#pacing.shouldQuery(now)) {
        this.#service.mdns?.query(buildQuestion(this.#tag))
      }
      this.#queryIntervalMs = nextPauseMs(
        this.#queryIntervalMs,
        this.#listener.peerCount(),
        this.#listener.isForming(),
      )
      this.#scheduleQuery()
    }, delayMs)
  }
}
