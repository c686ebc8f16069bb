/** Closes connections of peers that broke the protocol, were revoked, or lack the new token. */
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { Connections } from '../connections/connections.ts'
import type { Network } from '../network.ts'
import type { Swarm } from '../swarm.ts'
import type { Gatekeeper } from './connection-gater.ts'
import { remoteIp } from './strangers.ts'

/** Time to tell a revoked peer why. */
const REVOKED_NOTICE_MS = 500
/** Below CLOSE_AFTER_MS of connections.ts: what closes then is surplus, not rejected. */
const REJECTED_WITHIN_MS = 400

export interface AccessRevocation extends Pick<Network, 'setRevoked' | 'markTokenOutdated'> {
  block(peer: string, reason: Error): void
  renew(psk: Uint8Array): void
  problems(): HostProblem[]
  stop(): void
}

export function startAccessRevocation(
  { keyring, blocked, formerToken, strangers, hasFormerToken }: Gatekeeper,
  swarm: Swarm,
  connections: Connections,
): AccessRevocation {
  const timers = new Set<NodeJS.Timeout>()
  swarm.addEventListener('connection:open', ({ detail }) => strangers.admitted(detail))
  swarm.addEventListener('connection:close', ({ detail }) => {
    // On the rejected side, the connection was open briefly.
    const { open, close = Date.now() } = detail.timeline
    const isTurnedAway = close - open < REJECTED_WITHIN_MS && !connections.has(detail.remotePeer.toString())
    if (isTurnedAway) formerToken.wasTurnedAwayBy(remoteIp(detail), performance.now())
    else formerToken.met(remoteIp(detail))
  })
  /** Younger ones may yet be rejected. */
  const connectedIps = (): Set<string> => {
    const lasting = swarm
      .getConnections()
      .filter(({ timeline }) => Date.now() - timeline.open >= REJECTED_WITHIN_MS)
    return new Set(lasting.map(remoteIp))
  }
  const endLate = (): void => {
    for (const connection of swarm.getConnections())
      if (hasFormerToken(connection.remotePeer.toString(), connection))
        connection.abort(new Error('the token was rotated'))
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
      }, REVOKED_NOTICE_MS)
      timers.add(timer)
    },
    renew: (psk) => {
      keyring.renew(psk)
      endLate()
    },
    markTokenOutdated: () => {
      keyring.outdate()
      endLate()
    },
    problems: () => formerToken.problems(performance.now(), connectedIps()),
    stop: () => {
      for (const timer of timers) clearTimeout(timer)
    },
  }
}
