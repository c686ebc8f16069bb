/** Reports differences between this machine's configuration and the cluster's settings, which take precedence. */

import type { HostProblem } from '../base/problem.ts'
import { configValueOf, PLAIN_SETTINGS, SETTINGS, settingsWhere } from '../base/setting-keys.ts'
import { formatAuthorizedKeys, type Settings } from '../base/settings.ts'
import { k3sDifferences } from '../kubernetes/settings.ts'
import { settingsOf } from '../old-formats/plan.ts'
import type { Plan } from '../plan/plan.ts'

export function configDifferenceProblems({ cluster, omittedKeys = [] }: Settings, plan: Plan): HostProblem[] {
  const planSettings = settingsOf(plan)

  const toConfigKey = (setting: string): string | null => {
    const name = settingsWhere(() => true).find((candidate) => candidate === setting)
    return name === undefined || omittedKeys.includes(name) ? null : SETTINGS[name].keys[0]
  }

  const differences = PLAIN_SETTINGS
    // Compare operator keys only if the configuration file lists any. Otherwise `muster operator` manages the keys.
    .filter(
      (name) =>
        !omittedKeys.includes(name) && (name !== 'operators' || formatAuthorizedKeys(cluster).length > 0),
    )
    // Skip the `readers` setting (read-only API keys), because its keys are compared as part of `operators`.
    .filter((name) => name !== 'readers')
    .flatMap((name) => {
      const [localValue, clusterValue] = [cluster, planSettings].map(
        (settings) => String(configValueOf(settings, name) ?? '') || 'none',
      )
      return localValue === clusterValue
        ? []
        : [`${SETTINGS[name].keys[0]} is ${localValue} here, ${clusterValue} in the cluster`]
    })

  differences.push(
    ...k3sDifferences(cluster.k3s, planSettings.k3s, (setting) => toConfigKey(`k3s.${setting}`)),
  )
  if (differences.length === 0) return []

  return [
    {
      code: 'config.differs',
      message: `this machine’s configuration differs from the cluster’s settings: ${differences.join('; ')}`,
      hint: 'the cluster’s settings apply, and nothing needs to be done; to clear this note, remove these keys from this machine’s file and restart muster',
    },
  ]
}
