/** Generates the administrator's kubeconfig for a chosen server address. */
import { isIP } from 'node:net'
import { stringify } from 'yaml'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import { memoize } from '../../base/memoize.ts'
import type { ClientCredentials } from './api.ts'
import type { MachineNetwork } from './machine/machine-network.ts'
import { serverUrl } from './paths.ts'
import { noSuchAddress, notAServer, notServingYet } from './problems/kubernetes-problems.ts'

export function kubeconfig(
  address: string,
  order: KubernetesOrder,
  machine: MachineNetwork,
  credentials: ClientCredentials | null,
  cluster: string,
): string {
  if (order.role !== 'server') throw notAServer(order.kind)
  if (credentials === null) throw notServingYet(order.kind)
  const host = hostFor(address, order, machine)
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  const user = `admin@${cluster}`
  const entry = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [
      {
        name: cluster,
        cluster: {
          server: serverUrl(host),
          'certificate-authority-data': base64(credentials.ca),
          // Verify the server under a name that every API server certificate contains. `host` may not be in the
          // certificate if it is a user-chosen name, or a DHCP address assigned since the last restart.
          'tls-server-name': 'kubernetes.default',
        },
      },
    ],
    users: [
      {
        name: user,
        user: {
          'client-certificate-data': base64(credentials.cert),
          'client-key-data': base64(credentials.key),
        },
      },
    ],
    contexts: [{ name: cluster, context: { cluster, user } }],
    'current-context': cluster,
  }
  return toYaml(entry)
}

const toYaml = memoize((entry: object): string => stringify(entry, { lineWidth: 0 }))

function hostFor(address: string, order: KubernetesOrder, machine: MachineNetwork): string {
  switch (address) {
    case 'lan':
      // Prefer the servers' virtual IP, then the LAN address. Without a mesh, the node's address is the LAN address.
      return order.address ?? machine.lanAddress ?? order.self.address
    case 'mesh':
      return order.self.address
    case 'vip': {
      const address = order.address ?? order.settings.kubevip?.eip
      if (address === undefined) {
        throw noSuchAddress(
          order.kind,
          'vip',
          'set a virtual IP address with `muster config set address IP`, or use lan, mesh or a host name',
        )
      }
      return address
    }
    default:
      if (isIP(address) === 0 && !HOST.test(address)) {
        throw noSuchAddress(order.kind, address, 'use lan, mesh, vip, or a server’s host name or IP address')
      }
      return address
  }
}

const HOST = /^(?=.{1,253}$)[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?$/
