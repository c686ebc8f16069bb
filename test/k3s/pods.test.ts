/** Tests the pod network. dnsmasq replaces CoreDNS, whose image would need a registry. */
import { pauseImage } from '../../lab/k3s/pause.ts'
import { ADMINS } from '../../lab/kubernetes/administrator.ts'
import { createK3sCluster, PROGRAM, settings } from './clusters.ts'
import { itConnectsPods } from './pods.ts'
import { describeNeeds, testedK3s } from './tested-program.ts'

const K3S = testedK3s.binary ?? PROGRAM

describeNeeds(['containerd'], 'pods of two machines', () => {
  itConnectsPods({
    create: () => createK3sCluster({ name: 'k3s-pods', hosts: 2 }),
    settings,
    admin: ADMINS.k3s,
    kubectl: [K3S, 'kubectl'],
    bundles: [],
    pause: (host) => pauseImage(host, K3S),
    webAddress: '10.43.0.80',
    dnsAddress: '10.43.0.10',
  })
})
