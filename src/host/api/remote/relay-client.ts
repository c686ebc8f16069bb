/**
 * Connects to a cluster's remote API through a rendezvous server, and turns connection failures into error messages.
 */

import { addAbortListener } from 'node:events'
import type { TLSSocket } from 'node:tls'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { type HostPort, hostPortText, REMOTE_RELAY_PORT } from '../../base/host-port.ts'
import { isCausedByProxy } from '../../base/outbound/proxies.ts'
import { DaemonApiError, NoDaemonError } from '../errors.ts'
import { durationText } from '../status-text.ts'
import type { KeyCredentials } from './certificate.ts'
import {
  ANSWER_MS,
  answerSchema,
  dialRendezvous,
  LimitError,
  type RelayAnswer,
  type RelayRequest,
  type RendezvousAddress,
  readMessage,
} from './relay-protocol.ts'

export class RelayError extends Error {
  override readonly name = 'RelayError'
  readonly rendezvous: string
  /** The response with which the rendezvous server refused the request, or null if it sent no valid response. */
  readonly answer: RelayAnswer | null

  constructor(at: HostPort, answer: RelayAnswer | null, why = 'sent an unexpected answer', cause?: unknown) {
    super(`${hostPortText(at)} ${why}`, { cause })
    this.rendezvous = `the rendezvous ${hostPortText(at)}`
    this.answer = answer
  }
}

/** The rendezvous accepted the connection, but gave no answer. It does that when it loses the site at that moment. */
class UnansweredError extends RelayError {}

async function ask(
  at: RendezvousAddress,
  credentials: KeyCredentials,
  request: RelayRequest,
  signal: AbortSignal,
) {
  let isConnected = false
  try {
    const socket = await dialRendezvous(at, credentials, request, signal)
    isConnected = true
    using _cancel = addAbortListener(signal, () => socket.destroy())
    return { socket, answer: await readMessage(socket, answerSchema, ANSWER_MS) }
  } catch (error) {
    const answer = error instanceof LimitError ? ({ kind: 'limit', limit: error.limit } as const) : null
    const Failure = isConnected && request.kind === 'connect' ? UnansweredError : RelayError
    throw new Failure(at, answer, errorText(error), error)
  }
}

/**
 * Connects to a cluster server's remote API through a rendezvous server. The rendezvous server is not trusted, so the
 * caller must start its own TLS session over the returned socket and verify the cluster server's key.
 */
export async function connectRelayed(
  at: RendezvousAddress,
  credentials: KeyCredentials,
  server: NodeId,
  signal: AbortSignal,
): Promise<TLSSocket> {
  const { socket, answer } = await ask(at, credentials, { kind: 'connect', server }, signal)
  if (answer.kind === 'ok') return socket
  socket.destroy()
  throw new RelayError(at, answer)
}

/** Asks each rendezvous for a cluster's servers, and verifies that they have the token that `site` is derived from. */
export async function lookUpSite(
  name: string,
  site: NodeId,
  rendezvous: readonly RendezvousAddress[],
  credentials: KeyCredentials,
): Promise<NodeId[]> {
  const { isSiteProof } = await import('./site-key.ts')
  const found = new AbortController()
  const lookups = rendezvous.map(async (at) => {
    const { socket, answer } = await ask(at, credentials, { kind: 'lookup', site }, found.signal)
    socket.destroy()
    if (answer.kind !== 'servers') throw new RelayError(at, answer)
    if (answer.servers.length === 0) throw new RelayError(at, { kind: 'offline', forMs: null })
    if (!answer.servers.every(({ id, proof }) => isSiteProof(site, id, proof))) {
      throw new RelayError(at, null, 'lists a machine that does not have the token of this site')
    }
    return answer.servers.map(({ id }) => id)
  })
  try {
    return await Promise.any(lookups)
  } catch (error) {
    throw relayFailure(name, error instanceof AggregateError ? error.errors : [error])
  } finally {
    found.abort()
  }
}

/** Combines the errors of all attempts to reach a cluster into one error that leads with the most specific cause. */
export function relayFailure(name: string, errors: readonly unknown[]): Error {
  const relayed = errors.filter((error) => error instanceof RelayError)
  // Among offline servers, the one that was seen last tells how long the site has been offline.
  relayed.sort((a, b) => offlineMs(a) - offlineMs(b))
  const first = (kind: RelayAnswer['kind']) => relayed.find(({ answer }) => answer?.kind === kind)
  const refusal =
    first('limit') ?? first('unknown-key') ?? first('no-answer') ?? first('no-cluster') ?? first('offline')
  const others = errors.filter((error) => !(refusal && error instanceof RelayError && error.answer))

  const failure = (message: string, hint: string): Error =>
    new NoDaemonError([message, ...new Set(others.map(errorText))].join('; '), hint, { cause: refusal })

  const { answer, rendezvous } = refusal ?? {}
  switch (answer?.kind) {
    case 'limit':
      return failure(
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
      return failure(`${name} has stopped answering ${rendezvous}`, SITE_HINT)
    case 'no-cluster':
      return failure(
        `${name} is online, but its machines have not formed a cluster yet`,
        'wait, and check that all machines are powered on; their screens show the progress',
      )
    case 'offline': {
      const ages = relayed.flatMap((each) =>
        each.answer?.kind === 'offline' ? (each.answer.forMs ?? []) : [],
      )
      const age = ages.length === 0 ? null : durationText(Math.min(...ages))
      const seen =
        age === null ? `are not connected to ${rendezvous}` : `were last seen ${age} ago by ${rendezvous}`
      return failure(
        `${name} is offline or was reinstalled: its known servers ${seen}`,
        `${SITE_HINT}${age === null ? ', and `remote.rendezvous` in the servers’ configuration' : ''}. If all servers were reinstalled or replaced, run \`muster context add --replace\` with a new server’s ID`,
      )
    }
    default:
      if (relayed.some((error) => error instanceof UnansweredError)) {
        return failure(
          `${name} has just lost its connection, or the rendezvous is overloaded or restarting`,
          `try again in half a minute; if only this site is affected, ${SITE_HINT}`,
        )
      }
      return failure(
        `the rendezvous is unavailable, so the state of ${name} is unknown`,
        `check this computer’s ${errors.some(isCausedByProxy) ? 'proxy, which must allow CONNECT to the port' : 'network'}, and that \`muster rendezvous\` 0.4.0 or later runs there with its --remote-port (default ${REMOTE_RELAY_PORT}/tcp) open`,
      )
  }
}

const offlineMs = ({ answer }: RelayError): number =>
  (answer?.kind === 'offline' ? answer.forMs : null) ?? Number.MAX_SAFE_INTEGER

const SITE_HINT = 'check the power and the uplink at the site'
