/** Determines k3s' pod and service CIDRs from the user's flags, or else from k3s' defaults. */
import { POD_RANGE, SERVICE_RANGE } from '../../../core/kubernetes/bootstrap-flags.ts'
import { flagValues } from './user-flags.ts'

export type Cidrs = Readonly<Record<'cluster-cidr' | 'service-cidr', readonly string[]>>

export function k3sCidrs(args: readonly string[]): Cidrs {
  const valuesOf = (flag: keyof Cidrs, defaultCidr: string): string[] => {
    const values = flagValues(args, flag)
    return values.length > 0 ? values : [defaultCidr]
  }

  return {
    'cluster-cidr': valuesOf('cluster-cidr', POD_RANGE),
    'service-cidr': valuesOf('service-cidr', SERVICE_RANGE),
  }
}
