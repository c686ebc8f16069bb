/** Decides during the handshake who may connect: any peer with the current token, and members with an old token. */
import type { ConnectionProtector } from '@libp2p/interface'
import { nodeId } from '../../../../core/base/ids.ts'
import { isDialSelf } from '../discovery/clone-detector.ts'
import type { NetworkOptions } from '../types.ts'
import { BlockedPeers } from './blocked-peers.ts'
import { FormerTokenDetector } from './former-token.ts'
import { type HandshakeTracker, remoteIp, watchHandshakes } from './handshake-tracker.ts'
import { Keyring } from './keyring.ts'
import { encryptWithToken } from './token-encryption.ts'

interface Handshake {
  readonly timeline: object
}

export interface Gatekeeper {
  readonly keyring: Keyring
  readonly blocked: BlockedPeers
  readonly formerToken: FormerTokenDetector
  readonly handshakeTracker: HandshakeTracker
  readonly protector: () => ConnectionProtector
  isBlocked(peer: string): boolean
  /** Whether the peer connected with an old token and is not a cluster member. */
  hasFormerToken(peer: string, connection: Handshake): boolean
  isDenied(peer: string, connection: Handshake): boolean
}

type GatekeeperOptions = Pick<
  NetworkOptions,
  'psk' | 'formerKeys' | 'isOutdated' | 'isMember' | 'onCloneDetected' | 'log' | 'count'
>

export function createGatekeeper(options: GatekeeperOptions): Gatekeeper {
  const keyring = new Keyring(options.psk)
  for (const { psk } of options.formerKeys ?? []) keyring.renew(psk)
  keyring.renew(options.psk)
  if (options.isOutdated === true) keyring.markOutdated()

  const blocked = new BlockedPeers()
  const formerToken = new FormerTokenDetector()
  const handshakeTracker = watchHandshakes(options, keyring, (connection, { ip, error, hasTimedOut }) => {
    if (keyring.isSelfConnection(connection)) return
    if (isDialSelf(error)) options.onCloneDetected?.(ip)
    // A failed handshake suggests that our network token is outdated only if we used our newest token. We also dial
    // with older tokens, and those handshakes are expected to fail.
    else if (!hasTimedOut && keyring.usesNewestKey(connection))
      formerToken.recordRejectedBy(ip, performance.now())
  })

  const isBlocked = (peer: string): boolean => blocked.has(peer, performance.now())

  const hasFormerToken = (peer: string, connection: Handshake): boolean =>
    keyring.usesFormerKey(connection) && !options.isMember(nodeId(peer))

  return {
    keyring,
    blocked,
    formerToken,
    handshakeTracker,
    isBlocked,
    hasFormerToken,
    protector: handshakeTracker.watch(encryptWithToken(keyring)),
    isDenied: (peer, connection) => {
      const usesFormerToken = hasFormerToken(peer, connection)
      if (usesFormerToken) formerToken.recordRejected(remoteIp(connection), performance.now())
      if (!usesFormerToken && !isBlocked(peer)) return false
      handshakeTracker.recordDenied(connection)
      return true
    },
  }
}
