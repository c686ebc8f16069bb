/** Tracks the configured and the rotated network token, and keeps old keys for members that missed a rotation. */

import type { Digest } from '../../../../core/base/ids.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'
import { deriveKeys, encodeToken, rotatedToken, type Token } from '../../../../core/base/token.ts'
import type { Effect } from '../../../../core/events.ts'
import type { Network, NetworkOptions } from '../types.ts'
import { FORMER_KEYS_MAX, type NetworkKey, readFormerKeys, saveFormerKeys } from './former-keys.ts'
import { FORMER_TOKEN_PROBLEM } from './former-token.ts'

type Rotation = Omit<Extract<Effect, { kind: 'network-secret' }>, 'kind'>
type KeyedNetwork = Pick<Network, 'renew' | 'markTokenOutdated'>

export class TokenHistory {
  readonly #configuredToken: Token
  readonly #networkId: Digest
  readonly #directory: string
  readonly #formerKeys: readonly NetworkKey[]
  /** The keys to store, oldest first. Each rotation adds one. */
  readonly #keysToStore: NetworkKey[]
  /** The latest token rotation, or null if there was none. `token` is null if this machine has not received it. */
  #rotation: { readonly generation: number; readonly token: Token | null } | null = null
  #network: KeyedNetwork | null = null

  constructor(configured: Token, networkId: Digest, stateDirectory: string) {
    this.#configuredToken = configured
    this.#networkId = networkId
    this.#directory = stateDirectory

    const storedKeys = readFormerKeys(stateDirectory)
    this.#formerKeys = [...storedKeys, deriveNetworkKey(configured)]
    // The configured token may be older than all stored keys, so it must not displace one of them.
    this.#keysToStore = storedKeys.length < FORMER_KEYS_MAX ? [...this.#formerKeys] : storedKeys
  }

  /** Returns the newest token, or null if the token was rotated and this machine has not received the new one. */
  newest(): Token | null {
    return this.#rotation === null ? this.#configuredToken : this.#rotation.token
  }

  newestKnown(): Token {
    return this.newest() ?? this.#configuredToken
  }

  /** Returns the newest known token and the configured token, which are equal until a rotation. */
  all(): [newest: Token, configured: Token] {
    return [this.newestKnown(), this.#configuredToken]
  }

  describeRotation(): { readonly generation: number; readonly token: string | null } {
    const { generation, token } = this.#rotation ?? { generation: 0, token: null }
    return { generation, token: token && encodeToken(token) }
  }

  keys(): Pick<NetworkOptions, 'psk' | 'mdnsTag' | 'formerKeys' | 'isOutdated'> {
    return {
      ...deriveNetworkKey(this.newestKnown()),
      formerKeys: this.#formerKeys,
      isOutdated: this.newest() === null,
    }
  }

  async join(network: KeyedNetwork): Promise<void> {
    this.#network = network
    await this.#applyRotation()
  }

  rotate({ generation, genesis, secret }: Rotation): void {
    const token = secret && rotatedToken(this.#configuredToken, secret.reveal(), genesis, this.#networkId)
    this.#rotation = { generation, token }
    void this.#applyRotation()
  }

  problems(): HostProblem[] {
    const isFormer =
      Buffer.compare(this.newestKnown().secret.reveal(), this.#configuredToken.secret.reveal()) !== 0
    return isFormer ? [FORMER_TOKEN_PROBLEM] : []
  }

  async #applyRotation(): Promise<void> {
    if (this.#rotation === null) return
    const { token } = this.#rotation
    if (token === null) return this.#network?.markTokenOutdated()

    const { psk, mdnsTag } = deriveNetworkKey(token)
    this.#keysToStore.push({ psk, mdnsTag })
    // Ignore a failure to save the network keys. A disk problem is reported when the node's state file is saved.
    void saveFormerKeys(this.#directory, this.#keysToStore).catch(() => undefined)
    await this.#network?.renew(psk, mdnsTag)
  }
}

function deriveNetworkKey(token: Token): NetworkKey {
  const { psk, mdnsTag } = deriveKeys(token)
  return { psk: psk.reveal(), mdnsTag }
}
