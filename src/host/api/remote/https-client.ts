/**
 * Sends API requests to a remote cluster over mutual TLS, using the first member that responds. No request is sent to a
 * machine whose key does not belong to a known member.
 */
import { setMaxListeners } from 'node:events'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { isIP } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type TLSSocket } from 'node:tls'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { formatHostPort, type HostPort } from '../../base/host-port.ts'
import { limitConcurrency } from '../../base/limit-concurrency.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import { RateLimit } from '../../base/rate-limit.ts'
import { peerIdFromKey } from '../../state/identity/peer-id.ts'
import { DaemonApiError, NoDaemonError } from '../errors.ts'
import type { ApiRequest, DaemonTransport } from '../transport.ts'
import type { KeyCredentials } from './certificate.ts'
import { connectRelayed, RelayError, relayFailure } from './relay-client.ts'
import {
  DNS_LOOKUP_OPTIONS,
  describeSocketError,
  getCachedSecureContext,
  TCP_KEEP_ALIVE_DELAY_MS,
} from './sockets.ts'

export interface MemberAddress extends HostPort {
  /** The cluster member to connect to, if this address is that of a rendezvous server that relays the connection. */
  readonly relayTo?: { readonly id: NodeId; readonly name: string }
  /** Set if the address comes from the cluster's status, as the shared address (virtual IP) does. */
  readonly isReported?: true
}

export interface ClusterAccess {
  readonly name: string
  /** Returns the addresses to try, beginning with the address that worked last. */
  addresses(): readonly MemberAddress[]
  /** Like `addresses`, but with further servers. Reads use these addresses once the usual ones have failed. */
  fallbackAddresses?(): readonly MemberAddress[]
  readonly credentials: Promise<KeyCredentials>
  /** The proxy settings for connections to a rendezvous. */
  readonly outbound?: Variables
  isMember(id: NodeId): boolean
  /** Returns true if the member is a server, or if its role is unknown. */
  isServer(id: NodeId): boolean
  onReached(address: MemberAddress, id: NodeId): void
}

/** The TCP connect timeout, for addresses that drop packets without responding. */
const CONNECT_TIMEOUT_MS = 5_000
/** The TLS handshake timeout. It equals the server's timeout, and allows for a member that is busy starting up. */
const HANDSHAKE_TIMEOUT_MS = 15_000
const STAGGER_DELAY_MS = 400
/** How long the client waits for one server to connect through the rendezvous before it tries the other servers. */
const RELAYED_STAGGER_DELAY_MS = 700
/**
 * How long the client tries to reach a cluster directly if relaying through the rendezvous has failed. Giving up before
 * the request times out lets the client show the relay's error instead of a generic timeout.
 */
const DIRECT_AFTER_RELAY_FAILURE_TIMEOUT_MS = 5_000
/** The HTTP status with which a member rejects a client key that it does not know. */
const STATUS_UNKNOWN_KEY = 401
/** The HTTP status of a server whose Kubernetes is not ready. Another server may be able to answer. */
const STATUS_NOT_READY = 503
/** The limit on concurrent handshakes, which stays below the server's limit per client IP. */
const CONNECTING_MAX = 16
/** The client's rate limit for new connections to the remote API. It is just below the server's limit per client IP. */
const CONNECTIONS_PER_SECOND = 30
/** The client's burst limit for new connections. It is half of the server's, so that two commands can run at once. */
const CONNECTIONS_BURST = 128
/**
 * How many connections are tried to reach one specific member through a load balancer. With five servers, the chance
 * that no attempt reaches that member is 1%.
 */
const SAME_MEMBER_ATTEMPTS = 20

/** The member that handled a command's first step (`isFirstStep`), and must therefore get the later steps too. */
interface BoundMember {
  readonly id: NodeId
  /** The address used to reach the member. A load balancer or DNS name may also route to other members. */
  readonly address: string
}

export function createHttpsTransport(cluster: ClusterAccess): DaemonTransport {
  let boundMember: BoundMember | null = null
  /** Whether reads may go to any server, because the usual member has stopped answering, for example to reboot. */
  let hasFailedOver = false
  const withConnectionSlot = limitConcurrency(CONNECTING_MAX)
  const connectionRate = new RateLimit(CONNECTIONS_PER_SECOND, CONNECTIONS_BURST, performance.now())

  /**
   * Sends a request to the first member that connects. Tries the other addresses if that member does not know the
   * client's key, or is not ready for a GET.
   */
  async function send(
    request: ApiRequest,
    member: BoundMember | null,
    candidates: readonly MemberAddress[],
    signal: AbortSignal,
  ): Promise<IncomingMessage> {
    const criteria: MemberCriteria = {
      boundMember: member,
      rejectionReason: (id) =>
        request.route.needsServer && !cluster.isServer(id)
          ? 'is an agent, and only servers can answer this'
          : null,
    }
    let remaining = candidates.filter(({ relayTo }) => !relayTo || !member || relayTo.id === member.id)
    let lastRefusal: IncomingMessage | null = null

    for (;;) {
      let reached: ReachedMember
      try {
        const addresses = remaining
        reached = await withConnectionSlot(async () => {
          const delayMs = connectionRate.spend(1, performance.now())
          if (delayMs > 0) await sleep(delayMs, undefined, { signal })
          return await connectToAnyMember(cluster, addresses, criteria, signal)
        })
      } catch (error) {
        if (lastRefusal === null) throw error
        return lastRefusal
      }

      const { address, id, socket } = reached
      const response = await sendHttpRequest(
        socket,
        `${cluster.name} at ${formatMemberAddress(address)}`,
        request,
        signal,
      )
      if (request.route.isFirstStep && response.statusCode !== STATUS_UNKNOWN_KEY) {
        boundMember = { id, address: formatMemberAddress(address) }
      }

      lastRefusal?.destroy()
      remaining = remaining.filter((other) => other !== address)
      const isNotReady = request.route.method === 'GET' && response.statusCode === STATUS_NOT_READY
      if ((response.statusCode !== STATUS_UNKNOWN_KEY && !isNotReady) || remaining.length === 0) {
        return response
      }
      lastRefusal = response
    }
  }

  return {
    async open(request, signal) {
      const usualAddresses = cluster.addresses()
      const fallbackAddresses = cluster.fallbackAddresses?.() ?? usualAddresses
      // Only reads may go to another server, and only if that widens the choice of members.
      const mayFailOver =
        request.route.method === 'GET' &&
        (boundMember !== null || fallbackAddresses.length > usualAddresses.length)
      if (request.route.isFirstStep) hasFailedOver = false

      if (mayFailOver && hasFailedOver) return await send(request, null, fallbackAddresses, signal)
      try {
        return await send(request, boundMember, usualAddresses, signal)
      } catch (error) {
        if (!mayFailOver || error instanceof DaemonApiError) throw error
        hasFailedOver = true
        return await send(request, null, fallbackAddresses, signal)
      }
    },
  }
}

function sendHttpRequest(
  socket: TLSSocket,
  peerDescription: string,
  { route: { method }, path, body, ...apiRequest }: ApiRequest,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const headers = { host: 'muster', ...apiRequest.headers }
    const request = httpRequest({ createConnection: () => socket, method, path, headers, signal }, resolve)
    request.once('upgrade', (response, _, head) => {
      socket.unshift(head)
      resolve(response)
    })
    request.once('error', (error) => {
      if (error.name === 'AbortError') return reject(error)
      const hint =
        'try again; before you repeat a change, check in `muster history` whether it was already applied'
      reject(new NoDaemonError(`${peerDescription} closed the connection`, hint, { cause: error }))
    })
    request.end(body)
  })
}

interface MemberCriteria {
  readonly boundMember: BoundMember | null
  rejectionReason(id: NodeId): string | null
}

interface ReachedMember {
  readonly address: MemberAddress
  readonly id: NodeId
  readonly socket: TLSSocket
}

/** Races connections to all addresses, and returns the first that reaches an acceptable member. */
async function connectToAnyMember(
  cluster: ClusterAccess,
  addresses: readonly MemberAddress[],
  criteria: MemberCriteria,
  signal: AbortSignal,
): Promise<ReachedMember> {
  const finished = new AbortController()
  const cancelSignal = AbortSignal.any([signal, finished.signal])
  setMaxListeners(0, cancelSignal)

  /** Starts staggered connection attempts. Each starts after its delay, or as soon as the previous attempt fails. */
  const startStaggered = (
    group: readonly MemberAddress[],
    firstTrigger: Promise<unknown>,
    delayMs: (index: number) => number,
  ) => {
    let previousAttempt = firstTrigger
    return group.map((address, index) => {
      const attempt = Promise.race([
        previousAttempt,
        sleep(delayMs(index), undefined, { signal: cancelSignal }),
      ])
        .catch(() => undefined)
        .then(() => connectWithRetry(cluster, address, criteria, cancelSignal))
      previousAttempt = attempt
      return attempt
    })
  }

  const { direct = [], relayed = [] } = Object.groupBy(addresses, ({ relayTo }) =>
    relayTo ? 'relayed' : 'direct',
  )

  // Give direct connections a head start over connections relayed by the rendezvous, unless the last successful
  // connection was relayed. A working direct connection wins even then, because it needs fewer round trips.
  const stepMs = addresses[0]?.relayTo ? 0 : STAGGER_DELAY_MS
  const directAttempts = startStaggered(direct, Promise.resolve(), (index) => index * stepMs)
  const relayedAttempts = startStaggered(
    relayed,
    Promise.allSettled(directAttempts),
    (index) => stepMs + (index === 0 ? 0 : RELAYED_STAGGER_DELAY_MS),
  )

  // Give up on the direct attempts once every relayed attempt has failed and the timeout has passed.
  if (relayed.length > 0) {
    const overdue = sleep(DIRECT_AFTER_RELAY_FAILURE_TIMEOUT_MS, undefined, { signal: cancelSignal })
    void Promise.allSettled([...relayedAttempts, overdue]).then((results) => {
      if (results.slice(0, -1).every(({ status }) => status === 'rejected')) finished.abort()
    })
  }

  try {
    const reached = await Promise.any([...directAttempts, ...relayedAttempts])
    cluster.onReached(reached.address, reached.id)
    return reached
  } catch (error) {
    signal.throwIfAborted()
    throw unreachableError(cluster, criteria, error instanceof AggregateError ? error.errors : [error])
  } finally {
    finished.abort()
  }
}

/** Connects to an address, and retries if a load balancer routes the connection to the wrong member. */
async function connectWithRetry(
  cluster: ClusterAccess,
  address: MemberAddress,
  criteria: MemberCriteria,
  cancelSignal: AbortSignal,
): Promise<ReachedMember> {
  for (
    let attemptsLeft =
      criteria.boundMember?.address === formatMemberAddress(address) ? SAME_MEMBER_ATTEMPTS : 1;
    ;
    attemptsLeft -= 1
  ) {
    try {
      return await connectTls(cluster, await cluster.credentials, address, criteria, cancelSignal)
    } catch (error) {
      if (attemptsLeft <= 1 || !(error instanceof AddressError && error.unexpectedPeer === 'another')) {
        throw error
      }
    }
  }
}

async function connectTls(
  { isMember, outbound = {} }: ClusterAccess,
  credentials: KeyCredentials,
  address: MemberAddress,
  { boundMember, rejectionReason }: MemberCriteria,
  cancelSignal: AbortSignal,
): Promise<ReachedMember> {
  const { host, port, relayTo } = address
  const relayedSocket =
    relayTo && (await connectRelayed({ host, port, outbound }, credentials, relayTo.id, cancelSignal))
  if (cancelSignal.aborted) relayedSocket?.destroy()
  return await new Promise((resolve, reject) => {
    if (cancelSignal.aborted) return reject(new AddressError(address, 'does not answer in time'))

    // The certificates are self-signed, so the `secureConnect` handler checks the public key instead.
    const options = { secureContext: getCachedSecureContext(credentials), rejectUnauthorized: false } as const
    const socket = connect({
      ...options,
      servername: '',
      ...(relayedSocket ? { socket: relayedSocket } : { host, port, ...DNS_LOOKUP_OPTIONS }),
    })

    const fail = (reason: string, unexpectedPeer: AddressError['unexpectedPeer'] = null): void => {
      cancelSignal.removeEventListener('abort', onAbort)
      socket.destroy()
      reject(new AddressError(address, reason, unexpectedPeer))
    }

    const onAbort = (): void => fail('does not answer in time')
    cancelSignal.addEventListener('abort', onAbort)
    let timer: NodeJS.Timeout | undefined

    const restartTimeout = (timeoutMs: number): void => {
      clearTimeout(timer)
      timer = setTimeout(() => fail(`does not answer within ${timeoutMs / 1_000} s`), timeoutMs)
    }

    // Start the timeout after the DNS lookup, which can be queued behind the lookups for many other clusters.
    if (!relayedSocket && isIP(host) === 0) socket.once('lookup', () => restartTimeout(CONNECT_TIMEOUT_MS))
    else restartTimeout(relayedSocket ? HANDSHAKE_TIMEOUT_MS : CONNECT_TIMEOUT_MS)
    socket.once('connect', () => restartTimeout(HANDSHAKE_TIMEOUT_MS))
    socket.once('close', () => clearTimeout(timer))
    socket.on('error', (error: NodeJS.ErrnoException) => fail(describeSocketError(error)))

    socket.once('secureConnect', () => {
      const key = socket.getPeerX509Certificate()?.publicKey
      const id = key === undefined ? null : peerIdFromKey(key)
      if (id === null) return fail('is not muster: its TLS certificate has an unexpected key type')

      // Reject a server whose TLS key belongs to no cluster member. The user is warned of a possible attack, except
      // when the cluster has reported the address: another site's cluster may simply use the same private IP.
      if (!isMember(id)) {
        return fail(
          `identifies itself as ${id}, which is not a known member`,
          address.isReported ? null : 'stranger',
        )
      }
      if (boundMember !== null && id !== boundMember.id) {
        return fail('is not the member that handled the previous request', 'another')
      }
      const rejection = rejectionReason(id)
      if (rejection !== null) return fail(rejection)

      clearTimeout(timer)
      cancelSignal.removeEventListener('abort', onAbort)
      socket.setTimeout(0)
      socket.setKeepAlive(true, TCP_KEEP_ALIVE_DELAY_MS)
      resolve({ address, id, socket })
    })
  })
}

class AddressError extends Error {
  readonly address: string
  readonly isRelayed: boolean
  /** Who answered: a machine that is no known member (`stranger`), or a member other than the bound one (`another`). */
  readonly unexpectedPeer: 'stranger' | 'another' | null

  constructor(address: MemberAddress, reason: string, unexpectedPeer: AddressError['unexpectedPeer'] = null) {
    super(`${formatMemberAddress(address)} ${reason}`)
    this.name = 'AddressError'
    this.address = formatMemberAddress(address)
    this.isRelayed = address.relayTo !== undefined
    this.unexpectedPeer = unexpectedPeer
  }
}

function unreachableError(
  { name }: ClusterAccess,
  { boundMember }: MemberCriteria,
  errors: readonly unknown[],
): Error {
  // If relaying through the rendezvous failed, report that error and ignore the direct attempts. Their errors can
  // mislead, because the cluster's private IPs may belong to unrelated machines on the user's LAN.
  const wasRelayed = errors.some((error) => error instanceof AddressError && error.isRelayed)
  if (!wasRelayed && errors.some((error) => error instanceof RelayError)) {
    return relayFailure(boundMember === null ? name : `the server of ${name} that began this command`, errors)
  }

  const errorMessages = errors
    .filter((error) => !(error instanceof RelayError && error.answer))
    .map(errorText)
  const isStranger = errors.some(
    (error) => error instanceof AddressError && error.unexpectedPeer === 'stranger',
  )
  if (isStranger) {
    return new DaemonApiError(
      'MUSTER_E_STRANGER',
      `the request was not sent to ${name}: ${errorMessages.join('; ')}`,
      'the site was reinstalled, or somebody may be intercepting the connection. Compare the ID with the output of `muster node list --json` on a server; if the ID is correct, run `muster context add` again, with --replace after a reinstallation',
    )
  }

  const sharedAddressError = errors.find(
    (error) =>
      error instanceof AddressError &&
      error.unexpectedPeer === 'another' &&
      error.address === boundMember?.address,
  )
  if (sharedAddressError !== undefined) {
    return new NoDaemonError(
      `cannot reconnect to the member of ${name} that handled the first step of this command: ${errorMessages.join('; ')}`,
      'several machines share one address, and this command needs the same machine for all its steps: run `muster context add` with the address of a single server',
    )
  }

  return new NoDaemonError(
    errorMessages.length === 0
      ? `${name} has no address`
      : `no member of ${name} answers: ${errorMessages.join('; ')}`,
    'check the network path (VPN, firewall), and `muster.remote` in the members’ configuration. If the addresses have changed, run `muster context add` again',
  )
}

export const formatMemberAddress = (address: MemberAddress): string =>
  `${address.relayTo ? `${address.relayTo.name} via ` : ''}${formatHostPort(address)}`
