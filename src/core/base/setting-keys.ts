/** The keys below `muster:` with which people write the cluster's settings. */

const ROLE = ['args', 'env', 'replace_args', 'replace_env'] as const

/** By the plan's names. */
export const CLUSTER_KEYS: Readonly<Record<string, readonly string[]>> = {
  servers: ['servers'],
  admission: ['admission'],
  promote: ['promote'],
  replaceAfterMs: ['replace_after'],
  operators: ['operators'],
  maxNodes: ['max_nodes'],
  address: ['address'],
  vpnMode: ['vpn.mode'],
  vpnCidr: ['vpn.cidr'],
  distribution: ['distribution.kind'],
  'k3s.version': ['distribution.version'],
  'k3s.artefacts': ['distribution.download'],
  'k3s.images': ['distribution.images'],
  'k3s.manifests': ['distribution.manifests'],
  'k3s.server': ROLE.map((key) => `distribution.${key}`),
  'k3s.agent': ROLE.map((key) => `distribution.agent.${key}`),
  'k3s.server.args': ['distribution.args'],
  'k3s.server.env': ['distribution.env'],
  'k3s.server.replaceArgs': ['distribution.replace_args'],
  'k3s.server.replaceEnv': ['distribution.replace_env'],
  'k3s.agent.args': ['distribution.agent.args'],
  'k3s.agent.env': ['distribution.agent.env'],
  'k3s.agent.replaceArgs': ['distribution.agent.replace_args'],
  'k3s.agent.replaceEnv': ['distribution.agent.replace_env'],
  'k3s.flannel': ['distribution.flannel'],
  'k3s.registry': ['distribution.registry'],
  'k3s.external': ['distribution.external_db', 'distribution.external_db_file'],
  'k3s.kubevip': ['distribution.kubevip.eip'],
  'k3s.rules': ['distribution.rules'],
}
