/** Tests the pod network with the CNI and DNS that k0s bundles. */
import { ADMINS } from '../../lab/kubernetes/administrator.ts'
import { createCluster } from '../e2e/cluster.ts'
import { itConnectsPods } from '../k3s/pods.ts'
import { agentArguments, describeNeeds, testedK0s } from './tested-program.ts'

describeNeeds(['containerd'], 'pods of two machines with k0s', () => {
  const { args } = testedK0s.settings
  const own = { bin: testedK0s.binary, args, agent: { args: agentArguments } }
  itConnectsPods({
    create: () =>
      createCluster({
        name: 'k0s-pods',
        hosts: 2,
        distribution: 'k0s',
        ownDirectories: ['/etc', '/var/lib', '/var/log'],
        settings: own,
      }),
    settings: (more) => ({ ...own, ...more }),
    admin: ADMINS.k0s,
    kubectl: [testedK0s.binary ?? 'k0s', 'kubectl'],
    bundles: testedK0s.images === null ? [] : [testedK0s.images],
    pause: async () => null,
    webAddress: '10.96.0.80',
    dnsAddress: null,
  })
})
