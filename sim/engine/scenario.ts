/** Builds a schedule from a short scenario description. The defaults are identical machines on a reliable network. */

import type { ClusterSettings, ServerTarget } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { ByzantinePlan } from '../actors/byzantine-node.ts'
import type { Fault } from '../faults/list.ts'
import type { NetworkPlan } from '../network/network.ts'
import { CLUSTER } from './defaults.ts'
import type { MachinePlan, Schedule } from './schedule.ts'

export interface Scenario {
  readonly seed?: number
  readonly expect: number
  readonly machines: readonly Partial<MachinePlan>[]
  readonly faults?: readonly Fault[]
  readonly network?: Partial<NetworkPlan>
  readonly servers?: ServerTarget
  readonly distribution?: 'k3s' | 'etcd' | 'none'
  readonly k3s?: Partial<KubernetesSettings>
  readonly membership?: Partial<
    Pick<
      ClusterSettings,
      | 'promote'
      | 'replaceAfterMs'
      | 'admission'
      | 'maxNodes'
      | 'vpnCidr'
      | 'failoverAfterMs'
      | 'volumeBackupsMs'
      | 'address'
    >
  >
  readonly operator?: boolean
  readonly hasSlots?: boolean
  readonly hasGuardedCommands?: boolean
  readonly isRack?: boolean
  readonly apps?: Schedule['apps']
  readonly settleMs?: number
  readonly byzantine?: ByzantinePlan
  readonly calmAt?: number
  readonly boundMs?: number
  readonly endAt?: number
}

const QUIET_NETWORK: NetworkPlan = {
  ordered: true,
  delaysMs: [10],
  lossPerMille: 0,
  duplicatePerMille: 0,
  discoverMs: [100],
  redialMs: [500],
  noticeMs: [20],
}

export function scheduleOf(scenario: Scenario): Schedule {
  const { expect, machines, faults = [], servers = 'auto', distribution = 'etcd' } = scenario
  return {
    seed: scenario.seed ?? 1,
    machines: machines.map((given, i) => ({
      startAt: 0,
      expect,
      hostName: `host-${i}`,
      preference: 'neutral',
      cpus: 2,
      memoryMiB: 2_048,
      driftPpm: 0,
      wallOffsetMs: 0,
      diskMs: [0],
      ...given,
    })),
    cluster: {
      ...CLUSTER,
      servers,
      distribution,
      k3s: distribution === 'k3s' ? { ...defaultKubernetesSettings(), ...scenario.k3s } : null,
      ...scenario.membership,
    },
    settleMs: scenario.settleMs ?? 3_000,
    network: { ...QUIET_NETWORK, ...scenario.network },
    faults: [...faults].sort((a, b) => a.at - b.at),
    byzantine: scenario.byzantine ?? null,
    ...(scenario.operator === true ? { operator: true } : {}),
    ...(scenario.hasSlots === true ? { hasSlots: true } : {}),
    ...(scenario.hasGuardedCommands === true ? { hasGuardedCommands: true } : {}),
    ...(scenario.apps && { apps: scenario.apps }),
    isRack: scenario.isRack === true,
    crypto: 'symbolic',
    encoded: false,
    calmAt: scenario.calmAt ?? 1_000,
    boundMs: scenario.boundMs ?? 600_000,
    endAt: scenario.endAt ?? null,
  }
}

export const machines = (count: number): Partial<MachinePlan>[] => Array.from({ length: count }, () => ({}))
