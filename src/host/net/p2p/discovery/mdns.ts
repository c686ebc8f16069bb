/**
 * Discovers peers with mDNS. By default every node answers every query, which costs 3 kB per query with ten nodes.
 * Queries therefore back off exponentially once a cluster exists, and in a large network only some nodes answer.
 */
import type { RemoteInfo } from 'node:dgram'
import type { PeerDiscovery, Startable } from '@libp2p/interface'
import { type MulticastDNSComponents, mdns } from '@libp2p/mdns'
import type { MulticastDNS } from 'multicast-dns'
import { nextBackOffMs } from '../../../../core/base/back-off.ts'
import { isOnLocalNetwork } from '../addresses/addresses.ts'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import { CONNECTIONS_KEPT } from '../connections/connection-limit.ts'
import { type MulticastInterfaces, multicastInterfaces, sendFromEach } from './mdns-interfaces.ts'
import { mdnsGroupOn, openIpv6Mdns } from './mdns-ipv6.ts'

/** The longest interval that a timer supports. It disables libp2p's periodic mDNS queries, as muster sends its own. */
const NEVER_MS = 2 ** 31 - 1
/** The first mDNS query is repeated quickly, because machines that start together may not be listening yet. */
const FIRST_PAUSE_MS = 250
/**
 * The maximum mDNS query interval while this node has no peers. It is short, because unanswered queries cost little.
 */
const NO_PEERS_PAUSE_MS = 5_000
/**
 * The maximum mDNS query interval once this node has peers. It can be long because new machines send their own queries.
 */
const LAST_PAUSE_MS = 300_000
/**
 * The maximum mDNS query interval while this node and its peers may form a cluster. Machines behind a late link must be
 * found within STABLE_DISCOVERY_MS, or they form a second cluster.
 */
const FORMING_PAUSE_MS = 1_000
const DUPLICATE_MS = 100
const NAME_BYTES = 8
/** Limits an mDNS response to one unfragmented datagram. */
const ANSWER_BYTES_MAX = 1_400
const ANSWER_HEAD_BYTES = 13
/** With this many peers, mDNS queries drop to the slowest rate, because those peers know all the other machines. */
const ENOUGH_PEERS = 16
/**
 * The target number of responses per mDNS query. It is low, because parsing a response from every node dominated the
 * CPU cost of forming a cluster of a hundred nodes.
 */
const ANSWERS_WANTED = 6

export interface MdnsDiscovery {
  begin(listener: MdnsListener): Promise<void>
  /** Reopens the mDNS sockets and sends a new query. Call it after this machine's IP addresses have changed. */
  renew(): Promise<void>
  /** Switches to the mDNS service name that is derived from the new network token after a rotation. */
  retag(tag: string): Promise<void>
  error(): Error | null
  end(): Promise<void>
}

interface MdnsListener {
  onPeer(peer: string, addresses: readonly string[]): void
  peers(): number
  isConnected(peer: string): boolean
  members(): number
  isForming(): boolean
}

const NO_LISTENER: MdnsListener = {
  onPeer: () => undefined,
  peers: () => 0,
  isConnected: () => false,
  members: () => 0,
  isForming: () => false,
}

/**
 * Decides at random whether to answer an mDNS query, so that about ANSWERS_WANTED of the running nodes answer. The
 * number of running nodes is estimated as `peers` (the connected ones), or as `members` once this node has so many
 * connections that it has stopped opening more.
 */
export const shouldAnswer = (peers: number, members: number, random: number): boolean =>
  random * (peers < CONNECTIONS_KEPT ? peers : members) < ANSWERS_WANTED

export function nextPauseMs(pauseMs: number, peers: number, isForming: boolean): number {
  if (isForming && peers > 0) return nextBackOffMs(pauseMs, FORMING_PAUSE_MS)
  if (peers >= ENOUGH_PEERS) return LAST_PAUSE_MS
  return nextBackOffMs(pauseMs, peers === 0 ? NO_PEERS_PAUSE_MS : LAST_PAUSE_MS)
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
    emit(event: string, ...heard: readonly unknown[]): boolean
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
  own: readonly string[],
): readonly MdnsAnswer[] {
  const [named] = answers
  if (named === undefined) return answers
  const all = [...answers]
  let bytes = all.reduce((sum, answer) => sum + bytesOf(answer), 0)
  for (const address of own) {
    const data = `dnsaddr=${address}`
    const answer: MdnsAnswer = { name: named.data, type: 'TXT', class: 'IN', ttl: 120, data }
    if (all.some((known) => known.data === data)) continue
    bytes += bytesOf(answer)
    if (bytes > ANSWER_BYTES_MAX) break
    all.push(answer)
  }
  return all
}

/** The peer ID in an address record: `dnsaddr=/ip4/192.0.2.1/tcp/7946/p2p/12D3…`. */
const peerIn = (data: unknown): string => String(data).split('/p2p/')[1] ?? ''

const questionFor = (tag: string): MdnsQuestion => ({ questions: [{ name: tag, type: 'PTR' }] })

const bytesOf = ({ name, data }: MdnsAnswer): number => ANSWER_HEAD_BYTES + name.length + data.length

/** Creates the mDNS service. libp2p does not start it: the caller calls `begin` once the node is listening. */
export function createMdnsDiscovery(
  tag: string,
  former: readonly string[],
  isInside: IsClusterInternal,
): (components: MulticastDNSComponents) => MdnsDiscovery {
  const peerName = Buffer.from(crypto.getRandomValues(new Uint8Array(NAME_BYTES))).toString('hex')
  return (components) => {
    const make = (serviceTag: string): MdnsService =>
      mdns({ serviceTag, interval: NEVER_MS, peerName })(components) as MdnsService

    const own: OwnAddresses = {
      addresses: () => components.addressManager.getAddresses().map(String),
      ways: () => multicastInterfaces(isInside),
    }
    const asking = new MdnsQuerier(make, own, former[0] ?? tag)
    for (const next of [...former.slice(1), tag]) void asking.retag(next)
    return asking
  }
}

interface OwnAddresses {
  addresses(): readonly string[]
  ways(): MulticastInterfaces
}

class MdnsQuerier implements MdnsDiscovery {
  readonly #make: (tag: string) => MdnsService
  readonly #own: OwnAddresses
  #service: MdnsService
  #tag: string
  /**
   * The mDNS services for old network tokens, by service name. They let a machine that missed a rotation find the
   * network, which then either admits the machine or rejects its token.
   */
  readonly #former = new Map<string, MdnsService>()
  #listener = NO_LISTENER
  #pause = FIRST_PAUSE_MS
  #askedAt = 0
  #timer: NodeJS.Timeout | undefined
  #error: Error | null = null
  #running = false
  readonly #adapted = new Map<MdnsSocket, MulticastDNS>()

  constructor(make: (tag: string) => MdnsService, own: OwnAddresses, tag: string) {
    this.#make = make
    this.#own = own
    this.#service = this.#serviceFor(tag)
    this.#tag = tag
  }

  async begin(listener: MdnsListener): Promise<void> {
    this.#listener = listener
    this.#running = true
    await this.#startQuerying()
  }

  async renew(): Promise<void> {
    if (!this.#running) return
    await this.#stopAll()
    if (this.#running) await this.#startQuerying()
  }

  async retag(tag: string): Promise<void> {
    if (tag === this.#tag) return
    this.#former.set(this.#tag, this.#service)
    this.#tag = tag
    this.#service = this.#serviceFor(tag)
    if (this.#running) await this.#startQuerying()
  }

  #serviceFor(tag: string): MdnsService {
    const service = this.#make(tag)
    service.addEventListener('peer', ({ detail }) => {
      this.#listener.onPeer(detail.id.toString(), detail.multiaddrs.map(String))
    })
    return service
  }

  /** Sends an mDNS query and schedules a quick repeat, because the first may be lost or sent before a route exists. */
  async #startQuerying(): Promise<void> {
    clearTimeout(this.#timer)
    this.#pause = FIRST_PAUSE_MS
    await this.#open()
    clearTimeout(this.#timer)
    if (this.#running) this.#scheduleQuery()
  }

  error(): Error | null {
    return this.#error
  }

  async end(): Promise<void> {
    this.#running = false
    clearTimeout(this.#timer)
    await this.#stopAll()
  }

  async #stopAll(): Promise<void> {
    for (const six of this.#adapted.values()) six.destroy()
    this.#adapted.clear()
    for (const service of [this.#service, ...this.#former.values()]) await service.stop()
  }

  async #open(): Promise<void> {
    this.#error = null
    // Each network token, old or current, has its own socket on the mDNS port. Open the current token's socket last,
    // because the kernel delivers unicast responses only to the socket that was bound last.
    for (const [tag, service] of [...this.#former, [this.#tag, this.#service] as const]) {
      await service.start()
      this.#adapt(service, tag)
    }
    this.#askedAt = performance.now()
    this.#service.mdns?.on('query', ({ questions }) => {
      if (questions.some(({ name }) => name === this.#tag)) this.#askedAt = performance.now()
    })
    this.#service.mdns?.on('error', (error) => {
      this.#error = error
    })
  }

  #adapt({ mdns }: MdnsService, tag: string): void {
    if (mdns === undefined || this.#adapted.has(mdns)) return
    const six = openIpv6Mdns(this.#own.ways().anySix)
    for (const event of ['packet', 'query', 'response']) {
      six.on(event, (...heard: readonly unknown[]) => mdns.emit(event, ...heard))
    }
    this.#adapted.set(mdns, six)
    this.#filterIncoming(mdns, tag)
    this.#sendOnAllInterfaces(mdns, six)
    // @libp2p/mdns sent its initial query only on the interface of the IPv4 default route. If this machine has other
    // interfaces, repeat the query on all of them.
    const interfaces = this.#own.ways()
    if (interfaces.four.length > 1 || interfaces.six.length > 0) mdns.query(questionFor(tag))
  }

  /**
   * Filters incoming mDNS packets to save CPU time. Responses from connected peers are ignored, and each query is
   * answered only with some probability. If nobody answered the previous query, this node always answers, because there
   * may be few other members on this LAN.
   */
  #filterIncoming(mdns: MdnsSocket, tag: string): void {
    let isAnswered = false
    let wasAnswered = false
    let askedAt = Number.NEGATIVE_INFINITY
    /**
     * The IP that sent the last mDNS query. A machine also responds to its own query, which must not count as an
     * answer.
     */
    let querier = ''
    for (const read of mdns.listeners('response')) {
      mdns.removeListener('response', read)
      mdns.on('response', (packet, from) => {
        if (from.address !== querier && packet.answers.some(({ name }) => name === tag)) isAnswered = true
        if (!packet.answers.some(({ data }) => this.#listener.isConnected(peerIn(data)))) read(packet, from)
      })
    }
    for (const answer of mdns.listeners('query')) {
      mdns.removeListener('query', answer)
      mdns.on('query', (packet, from) => {
        if (!packet.questions.some(({ name }) => name === tag)) return
        const now = performance.now()
        // Note whether any node answered the previous mDNS query. Skip this if that query came only moments ago,
        // because it is then the same query arriving over both IPv4 and IPv6, and nobody could have answered yet.
        if (now - askedAt >= DUPLICATE_MS) wasAnswered = isAnswered
        askedAt = now
        isAnswered = false
        querier = from.address
        const { peers, members } = this.#listener
        if (!wasAnswered || shouldAnswer(peers(), members(), Math.random())) answer(packet, from)
      })
    }
  }

  /**
   * Sends queries and responses on all interfaces. Responses also go to the querier by unicast, because some switches
   * and access points lose group memberships, so that a machine can send multicast but not receive it.
   */
  #sendOnAllInterfaces(mdns: MdnsSocket, six: MulticastDNS): void {
    let querier: RemoteInfo | null = null
    mdns.on('packet', (_, from) => {
      querier = from
    })
    const query = mdns.query.bind(mdns)
    const respond = mdns.respond.bind(mdns)
    mdns.query = (question) => {
      const interfaces = this.#own.ways()
      if (interfaces.four.length === 0) query(question)
      sendFromEach(interfaces.four, (socket, sent) => socket.query(question, sent))
      // If IPv4 has found no peers, query over IPv6 on all interfaces, because the peers may have only IPv6.
      const isUnheard = this.#pause > FIRST_PAUSE_MS && this.#listener.peers() === 0
      for (const link of isUnheard ? interfaces.anySix : interfaces.six) {
        six.query(question, mdnsGroupOn(link))
      }
    }
    mdns.respond = (few) => {
      const answers = withAllAddresses(few, this.#own.addresses())
      const interfaces = this.#own.ways()
      if (interfaces.four.length === 0) respond(answers)
      sendFromEach(interfaces.four, (socket, sent) => socket.respond([...answers], sent))
      for (const link of interfaces.six) six.respond([...answers], mdnsGroupOn(link))
      // Send unicast responses only to local subnets, because the source address may be spoofed.
      if (querier === null || !isOnLocalNetwork(querier.address)) return
      if (querier.family === 'IPv6') six.respond([...answers], querier)
      else respond(answers, querier)
    }
  }

  #scheduleQuery(): void {
    const pause = this.#pause * (0.75 + Math.random() / 2)
    this.#timer = setTimeout(() => {
      // Skip this mDNS query if another node sent one recently. Responses are multicast, so we received them too.
      if (performance.now() - this.#askedAt >= this.#pause / 2) {
        this.#service.mdns?.query(questionFor(this.#tag))
      }
      this.#pause = nextPauseMs(this.#pause, this.#listener.peers(), this.#listener.isForming())
      this.#scheduleQuery()
    }, pause)
  }
}
