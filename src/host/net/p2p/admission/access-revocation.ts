/** Closes connections of peers that broke the protocol, were revoked, or lack the current token after a rotation. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { Connections } from '../connections/connections.ts'
import type { Swarm } from '../swarm.ts'
import type { Network } from '../types.ts'
import type { Gatekeeper } from './connection-gater.ts'
import { remoteIp } from './handshake-tracker.ts'

/** The delay before a revoked peer is disconnected, so that it can first be told why. */
const REVOKED_GRACE_MS = 500
/**
 * If a new connection closes within this time, the peer is assumed to have rejected this machine's token. Keep the
 * value below CLOSE_AFTER_MS in connections.ts, or closing a duplicate connection would look like a rejection.
 */
const REJECTION_WINDOW_MS = 400

export interface AccessRevocation extends Pick<Network, 'setRevoked' | 'markTokenOutdated'> {
  block(peer: string, reason: Error): void
  renew(psk: Uint8Array): void
  problems(): HostProblem[]
  stop(): void
}

export function startAccessRevocation(
  { keyring, blocked, formerToken, handshakeTracker, hasFormerToken }: Gatekeeper,
  swarm: Swarm,
  connections: Connections,
): AccessRevocation {
  const timers = new Set<NodeJS.Timeout>()

  swarm.addEventListener('connection:open', ({ detail: connection }) =>
    handshakeTracker.recordAdmitted(connection),
  )
  swarm.addEventListener('connection:close', ({ detail: connection }) => {
    // A peer that rejects this machine's outdated token sends no error. Infer the rejection from a connection that
    // closes right after it opened.
    const { open, close = Date.now() } = connection.timeline
    const isRejected =
      close - open < REJECTION_WINDOW_MS && !connections.has(connection.remotePeer.toString())
    if (isRejected) formerToken.recordRejectedBy(remoteIp(connection), performance.now())
    else formerToken.clearRejections(remoteIp(connection))
  })

  /** Returns the IPs of connected peers. Omits very new connections, where the peer may still reject our token. */
  const connectedIps = (): Set<string> => {
    const establishedConnections = swarm
      .getConnections()
      .filter(({ timeline }) => Date.now() - timeline.open >= REJECTION_WINDOW_MS)
    return new Set(establishedConnections.map(remoteIp))
  }

  const closeOutdated = (): void => {
    for (const connection of swarm.getConnections()) {
      if (hasFormerToken(connection.remotePeer.toString(), connection)) {
        connection.abort(new Error('the token was rotated'))
      }
    }
  }

  return {
    block: (peer, reason) => {
      blocked.add(peer, performance.now())
      connections.abort(peer, reason)
    },
    setRevoked: (peers) => {
      blocked.setRevoked(peers)
      const timer = setTimeout(() => {
        timers.delete(timer)
        for (const peer of peers) if (blocked.isRevoked(peer)) connections.abort(peer, new Error('revoked'))
      }, REVOKED_GRACE_MS)
      timers.add(timer)
    },
    renew: (psk) => {
      keyring.renew(psk)
      closeOutdated()
    },
    markTokenOutdated: () => {
      keyring.markOutdated()
      closeOutdated()
    },
    problems: () => formerToken.problems(performance.now(), connectedIps()),
    stop: () => {
      for (const timer of timers) clearTimeout(timer)
    },
  }
}
