/** An operator revokes a key, or an old job applies settings that still list it. */
import { nodeId } from '../../src/core/base/ids.ts'
import { supportsField } from '../../src/core/base/levels.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export const STOLEN_KEY = nodeId('stolen-key')

export interface StolenKey {
  readonly kind: 'stolen-key'
  readonly action: 'authorize' | 'revoke'
}

export const stolenKey: FaultType<StolenKey> = {
  counters: ['keys revoked'],
  inject: ({ world }, { machine, action }) =>
    commandOnServer(world, machine, (plan) => {
      if (!supportsField(plan, 'plan.revokedKeys')) return null
      const others = plan.settings.operators.filter((key) => key !== STOLEN_KEY)
      const command = { verb: 'config', acceptDowntime: false } as const
      return action === 'revoke'
        ? { ...command, settings: { operators: others }, revoke: [STOLEN_KEY] }
        : { ...command, settings: { operators: [...others, STOLEN_KEY] } }
    }),
}
