/** An operator changes the k3s settings. */
import type { KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface Configure {
  readonly kind: 'configure'
  readonly k3s: Partial<KubernetesSettings>
  readonly acceptDowntime: boolean
}

export const configure: FaultType<Configure> = {
  counters: ['rollouts done', 'rollouts halted'],
  inject: ({ world }, { machine, k3s, acceptDowntime }) =>
    commandOnServer(world, machine, ({ settings }) =>
      settings.k3s === null
        ? null
        : { verb: 'config', settings: { k3s: { ...settings.k3s, ...k3s } }, acceptDowntime },
    ),
}
