/** An operator starts an OS upgrade. An image's name determines its behaviour (slots.ts). */
import type { RolloutPolicy } from '../../src/core/plan/os.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface Upgrade {
  readonly kind: 'upgrade'
  readonly image: string
  readonly policy: RolloutPolicy
}

export const upgrade: FaultType<Upgrade> = {
  counters: [
    ...['systems rebooted', 'systems confirmed', 'systems fallen back'],
    ...['machines isolated by their image', 'fallbacks without permits'],
  ],
  inject: ({ world }, { machine, image, policy }) => {
    const images = [{ digest: image, arch: null, size: null, source: image, signature: null }]
    commandOnServer(world, machine, () => ({ verb: 'upgrade', target: { version: image, images }, policy }))
  },
}
