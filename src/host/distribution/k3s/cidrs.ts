/** Determines k3s' pod and service CIDRs. */
import { bootstrapValue } from '../../../core/kubernetes/bootstrap-flags.ts'
import type { K3sSettings } from '../../../core/kubernetes/k3s-settings.ts'

export type Cidrs = Readonly<Record<'cluster-cidr' | 'service-cidr', readonly string[]>>

export const k3sCidrs = (settings: K3sSettings): Cidrs => ({
  'cluster-cidr': bootstrapValue(settings, 'cluster-cidr').split(','),
  'service-cidr': bootstrapValue(settings, 'service-cidr').split(','),
})
