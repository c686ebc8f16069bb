/** Determines k3s' pod and service CIDRs from the user's flags, or else from k3s' defaults. */
import { POD_RANGE, SERVICE_RANGE } from '../../../core/kubernetes/bootstrap-flags.ts'
import { type CidrOverlap, findCidrOverlap } from '../kubernetes/machine/cidr-overlap.ts'
import { flagValues } from './user-flags.ts'

export function k3sCidrs(args: readonly string[]): Readonly<Record<CidrOverlap['flag'], readonly string[]>> {
  const valuesOf = (flag: CidrOverlap['flag'], standard: string): string[] => {
    const values = flagValues(args, flag)
    return values.length > 0 ? values : [standard]
  }
  return {
    'cluster-cidr': valuesOf('cluster-cidr', POD_RANGE),
    'service-cidr': valuesOf('service-cidr', SERVICE_RANGE),
  }
}

type Given = Parameters<typeof findCidrOverlap>

export const k3sCidrOverlap = (
  args: readonly string[],
  ...others: [interfaces: Given[1], servers: Given[2], clusterExists?: boolean]
): CidrOverlap | null => findCidrOverlap(k3sCidrs(args), ...others)
