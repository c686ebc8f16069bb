/**
 * Alternates between the old and the new join token when a server rejects this node's token. During a token rotation
 * either token may be the valid one, because the servers switch one at a time.
 */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'

export class TokenChoice {
  #isOther = false
  #pair = ''

  orderWithToken(order: KubernetesOrder): KubernetesOrder {
    const { role, secret, otherSecret, agentSecret, otherAgentSecret } = order
    const pair = [role, secret, otherSecret, agentSecret, otherAgentSecret].map(String).join(' ')
    if (pair !== this.#pair) {
      this.#pair = pair
      this.#isOther = false
    }
    if (!this.#isOther) return order
    return role === 'server'
      ? { ...order, secret: otherSecret ?? secret, otherSecret: secret }
      : { ...order, agentSecret: otherAgentSecret ?? agentSecret, otherAgentSecret: agentSecret }
  }

  switchToken(): void {
    this.#isOther = !this.#isOther
  }
}
