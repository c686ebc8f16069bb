/** Rejects user-supplied flags and environment variables of k3s or k0s that only muster may set. */
import { firstReservedFlag, firstReservedVariable } from '../../../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { reservedArgument } from '../problems/kubernetes-problems.ts'

export function checkReservedSettings(
  kind: KubernetesSpec['kind'],
  { role, settings }: KubernetesSpec,
): void {
  const { args, env } = settings[role]
  const configKey = role === 'server' ? 'muster.distribution' : 'muster.distribution.agent'
  const flag = firstReservedFlag(kind, args)
  if (flag !== null) throw reservedArgument(kind, `--${flag.name}`, `${configKey}.args`)

  const variable = firstReservedVariable(kind, env)
  if (variable !== null) throw reservedArgument(kind, variable.name, `${configKey}.env`)
}
