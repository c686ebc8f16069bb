/**
 * Connects to a cluster's remote API through a rendezvous server, and turns connection failures into error messages.
 */

import { addAbortListener } from 'node:events'
import type { TLSSocket } from 'node:tls'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { formatHostPort, type HostPort, REMOTE_RELAY_PORT } from '../../base/host-port.ts'
import { isCausedByProxy } from '../../base/outbound/proxies.ts'
import { DaemonApiError, NoDaemonError } from '../errors.ts'
import { durationText } from '../status-text.ts'
import type { KeyCredentials } from './certificate.ts'
import {
  answerSchema,
  dialRendezvous,
  RELAY_ANSWER_TIMEOUT_MS,
  type RelayAnswer,
  RelayLimitError,
  type RelayRequest,
  type RendezvousAddress,
  readMessage,
} from './relay-protocol.ts'

export class RelayError extends Error {
  override readonly name = 'RelayError'
  readonly rendezvous: string
  /** The response with which the rendezvous server refused the request, or null if it sent no valid response. */
  readonly answer: RelayAnswer | null

  constructor(
    address: HostPort,
    answer: RelayAnswer | null,
    reason = 'sent an unexpected answer',
    cause?: unknown,
  ) {
    super(`${formatHostPort(address)} ${reason}`, { cause })
    this.rendezvous = `the rendezvous ${formatHostPort(address)}`
    this.answer = answer
  }
}

/** The rendezvous accepted the connection, but gave no answer. It does that when it loses the site at that moment. */
class UnansweredError extends RelayError {}

async function requestFromRendezvous(
  address: RendezvousAddress,
  credentials: KeyCredentials,
  request: RelayRequest,
  signal: AbortSignal,
) {
  let isConnected = false
  try {
    const socket = await dialRendezvous(address, credentials, request, signal)
    isConnected = true
    using _cancel = addAbortListener(signal, () => socket.destroy())
    return { socket, answer: await readMessage(socket, answerSchema, RELAY_ANSWER_TIMEOUT_MS) }
  } catch (error) {
    const answer = error instanceof RelayLimitError ? ({ kind: 'limit', limit: error.limit } as const) : null
    const ErrorClass = isConnected && request.kind === 'connect' ? UnansweredError : RelayError
    throw new ErrorClass(address, answer, errorText(error), error)
  }
}

/**
 * Connects to a cluster server's remote API through a rendezvous server. The rendezvous server is not trusted, so the
 * caller must start its own TLS session over the returned socket and verify the cluster server's key.
 */
export async function connectRelayed(
  address: RendezvousAddress,
  credentials: KeyCredentials,
  server: NodeId,
  signal: AbortSignal,
): Promise<TLSSocket> {
  const { socket, answer } = await requestFromRendezvous(
    address,
    credentials,
    { kind: 'connect', server },
    signal,
  )
  if (answer.kind === 'ok') return socket
  socket.destroy()
  throw new RelayError(address, answer)
}

/** Asks each rendezvous for a cluster's servers, and verifies that they have the token that `site` is derived from. */
export async function lookUpSite(
  name: string,
  site: NodeId,
  rendezvous: readonly RendezvousAddress[],
  credentials: KeyCredentials,
): Promise<NodeId[]> {
  const { isValidSiteProof } = await import('./site-key.ts')
  const finished = new AbortController()
  const lookups = rendezvous.map(async (address) => {
    const { socket, answer } = await requestFromRendezvous(
      address,
      credentials,
      { kind: 'lookup', site },
      finished.signal,
    )
    socket.destroy()
    if (answer.kind !== 'servers') throw new RelayError(address, answer)
    if (answer.servers.length === 0) throw new RelayError(address, { kind: 'offline', forMs: null })
    if (!answer.servers.every(({ id, proof }) => isValidSiteProof(site, id, proof))) {
      throw new RelayError(address, null, 'lists a machine that does not have the token of this site')
    }
    return answer.servers.map(({ id }) => id)
  })

  try {
    return await Promise.any(lookups)
  } catch (error) {
    throw relayFailure(name, error instanceof AggregateError ? error.errors : [error])
  } finally {
    finished.abort()
  }
}

/** Combines the errors of all attempts to reach a cluster into one error that leads with the most specific cause. */
export function relayFailure(name: string, errors: readonly unknown[]): Error {
  const relayErrors = errors.filter((error) => error instanceof RelayError)
  // Among offline servers, the one that was seen last tells how long the site has been offline.
  relayErrors.sort((a, b) => offlineMs(a) - offlineMs(b))

  const findByKind = (kind: RelayAnswer['kind']) => relayErrors.find(({ answer }) => answer?.kind === kind)
  const refusal =
    findByKind('limit') ??
    findByKind('unknown-key') ??
    findByKind('no-answer') ??
    findByKind('no-cluster') ??
    findByKind('offline')
  const otherErrors = errors.filter((error) => !(refusal && error instanceof RelayError && error.answer))

  const buildError = (message: string, hint: string): Error =>
    new NoDaemonError([message, ...new Set(otherErrors.map(errorText))].join('; '), hint, { cause: refusal })

  const { answer, rendezvous } = refusal ?? {}
  switch (answer?.kind) {
    case 'limit':
      return buildError(
        `${rendezvous} has reached its limit (${answer.limit})`,
        'try again in ten seconds. If the error persists, close some connections, or raise this option of `muster rendezvous`',
      )
    case 'unknown-key':
      return new DaemonApiError(
        'MUSTER_E_API_KEY',
        `${name} is online, but this key is not authorized for the cluster: it was never added, or was removed`,
        '`muster operator list` on a server shows the allowed keys, and `muster operator add` there adds one',
      )
    case 'no-answer':
      return buildError(`${name} has stopped answering ${rendezvous}`, SITE_HINT)
    case 'no-cluster':
      return buildError(
        `${name} is online, but its machines have not formed a cluster yet`,
        'wait, and check that all machines are powered on; their screens show the progress',
      )
    case 'offline': {
      const offlineDurationsMs = relayErrors.flatMap((relayError) =>
        relayError.answer?.kind === 'offline' ? (relayError.answer.forMs ?? []) : [],
      )
      const age = offlineDurationsMs.length === 0 ? null : durationText(Math.min(...offlineDurationsMs))
      const lastSeenText =
        age === null ? `are not connected to ${rendezvous}` : `were last seen ${age} ago by ${rendezvous}`
      return buildError(
        `${name} is offline or was reinstalled: its known servers ${lastSeenText}`,
        `${SITE_HINT}${age === null ? ', and `remote.rendezvous` in the servers’ configuration' : ''}. If all servers were reinstalled or replaced, run \`muster context add --replace\` with a new server’s ID`,
      )
    }
    default:
      if (relayErrors.some((error) => error instanceof UnansweredError)) {
        return buildError(
          `${name} has just lost its connection, or the rendezvous is overloaded or restarting`,
          `try again in half a minute; if only this site is affected, ${SITE_HINT}`,
        )
      }
      return buildError(
        `the rendezvous is unavailable, so the state of ${name} is unknown`,
        `check this computer’s ${errors.some(isCausedByProxy) ? 'proxy, which must allow CONNECT to the port' : 'network'}, and that \`muster rendezvous\` runs there with its --remote-port (default ${REMOTE_RELAY_PORT}/tcp) open`,
      )
  }
}

const offlineMs = ({ answer }: RelayError): number =>
  (answer?.kind === 'offline' ? answer.forMs : null) ?? Number.MAX_SAFE_INTEGER

const SITE_HINT = 'check the power and the uplink at the site'
