/** An operator sets or removes the bucket or the webhook, on a server whose release has that command. */
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js'
import { digest } from '../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { type SealedName, sealedContext, sealedIdOf } from '../../src/core/plan/sealed-settings.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface NewSealedSetting {
  readonly kind: 'sealed-setting'
  readonly name: SealedName
  /** 0 removes the setting. */
  readonly version: number
}

export const sealedSetting: FaultType<NewSealedSetting> = {
  counters: ['sealed settings passed to a new server'],
  inject: ({ world: { machines, operator }, machine: { keys } }, { machine, name, version }) =>
    commandOnServer(
      { machines: machines.filter(({ core }) => core.level >= MAX_FORMAT_LEVEL), operator },
      machine,
      (plan) => {
        const id = digest(String(version).padStart(64, '0'))
        // The value is its own ID, so that the oracle can tell an outdated copy.
        const copies = plan.members
          .filter(({ role }) => role === 'server')
          .map(({ id: node, sealKey }) => ({
            node,
            sealed: bytesToHex(keys.crypto.seal(sealKey, sealedContext(name, id), utf8ToBytes(id), sealKey)),
          }))
        const value = version === 0 ? null : { id, copies }
        return { verb: 'sealed-setting', name, replaces: sealedIdOf(plan, name), value }
      },
    ),
}
