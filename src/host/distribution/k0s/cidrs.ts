/** Defines k0s' default pod and service CIDRs, which muster keeps (k0s: docs/configuration.md, spec.network). */
export const K0S_CIDRS = { 'cluster-cidr': ['10.244.0.0/16'], 'service-cidr': ['10.96.0.0/12'] }
