/** Compares what this machine's own files say with the cluster's settings, which count. */

import type { HostProblem } from '../base/problem.ts'
import { CLUSTER_KEYS } from '../base/setting-keys.ts'
import type { Settings } from '../base/settings.ts'
import { withoutHeartbeat } from '../kubernetes/etcd-heartbeat.ts'
import { k3sDifferences } from '../kubernetes/settings.ts'
import type { Plan } from '../plan/plan.ts'

export function configDiffers({ cluster, unsaid = [] }: Settings, plan: Plan): HostProblem[] {
  const inPlan = withoutHeartbeat(plan.settings)
  const keyOf = (setting: string): string | null =>
    unsaid.includes(setting) ? null : (CLUSTER_KEYS[setting]?.[0] ?? setting)
  // The keys of both sides count, because an optional one, such as `address`, may be absent on either.
  const settings = Object.keys({ ...cluster, ...inPlan }) as (keyof typeof cluster)[]
  const list = settings
    // Without keys in the configuration, `muster operator` manages them, also for `muster config apply`.
    .filter((setting) => setting !== 'k3s' && (setting !== 'operators' || cluster.operators.length > 0))
    .flatMap((setting) => {
      const [key, here, there] = [
        keyOf(setting),
        shown(setting, cluster[setting]),
        shown(setting, inPlan[setting]),
      ]
      return key === null || here === there ? [] : [`${key} is ${here} here, ${there} in the cluster`]
    })
  list.push(...k3sDifferences(cluster.k3s, inPlan.k3s, (setting) => keyOf(`k3s.${setting}`)))
  if (list.length === 0) return []
  return [
    {
      code: 'config.differs',
      // True on all machines but one after a `muster config apply` that changes what their files say.
      severity: 'info',
      message: `this machine’s configuration differs from the cluster’s settings: ${list.join('; ')}`,
      hint: 'the cluster’s settings count, and nothing needs to be done; to end this note, take these keys out of this machine’s file and restart muster',
    },
  ]
}

function shown(setting: string, value: unknown): string {
  if (setting === 'replaceAfterMs') return value === 0 ? 'never' : `${Number(value) / 1_000}s`
  return String(value ?? '') || 'none'
}
