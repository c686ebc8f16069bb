/**
 * Alternates between the old and the new join token when a server rejects this node's token. During a token rotation
 * either token may be the valid one, because the servers switch one at a time.
 */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'

export class TokenChoice {
  #usesOtherToken = false
  #tokenPair = ''

  /** Returns the desired state with the token to try now. A change of the role or of any secret resets the choice. */
  specWithToken(spec: KubernetesSpec): KubernetesSpec {
    const { role, secret, otherSecret, agentSecret, otherAgentSecret } = spec
    const tokenPair = [role, secret, otherSecret, agentSecret, otherAgentSecret].map(String).join(' ')
    if (tokenPair !== this.#tokenPair) {
      this.#tokenPair = tokenPair
      this.#usesOtherToken = false
    }

    if (!this.#usesOtherToken) return spec
    return role === 'server'
      ? { ...spec, secret: otherSecret ?? secret, otherSecret: secret }
      : { ...spec, agentSecret: otherAgentSecret ?? agentSecret, otherAgentSecret: agentSecret }
  }

  switchToken(): void {
    this.#usesOtherToken = !this.#usesOtherToken
  }
}
