/** Generates the administrator's kubeconfig for a chosen server address. */
import { isIP } from 'node:net'
import { stringify } from 'yaml'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { memoize } from '../../base/memoize.ts'
import type { ClientCredentials } from './api.ts'
import type { MachineNetwork } from './machine/machine-network.ts'
import { serverUrl } from './paths.ts'
import { noSuchAddress, notAServer, notServingYet } from './problems/kubernetes-problems.ts'

export function buildKubeconfig(
  address: string,
  spec: KubernetesSpec,
  machine: MachineNetwork,
  credentials: ClientCredentials | null,
  cluster: string,
): string {
  if (spec.role !== 'server') throw notAServer(spec.kind)
  if (credentials === null) throw notServingYet(spec.kind)

  const host = selectApiHost(address, spec, machine)
  const base64 = (text: string): string => Buffer.from(text).toString('base64')
  const user = `admin@${cluster}`

  const document = {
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
  return toYaml(document)
}

const toYaml = memoize((document: object): string => stringify(document, { lineWidth: 0 }))

function selectApiHost(address: string, spec: KubernetesSpec, machine: MachineNetwork): string {
  switch (address) {
    case 'lan':
      // Prefer the servers' virtual IP, then the LAN address. Without a mesh, the node's address is the LAN address.
      return spec.address ?? machine.lanAddress ?? spec.self.address
    case 'mesh':
      return spec.self.address
    case 'vip': {
      const virtualIp = spec.address ?? spec.settings.kubevip?.eip
      if (virtualIp === undefined) {
        throw noSuchAddress(
          spec.kind,
          'vip',
          'set a virtual IP address with `muster config set address IP`, or use lan, mesh or a host name',
        )
      }
      return virtualIp
    }
    default:
      if (isIP(address) === 0 && !HOST_NAME_PATTERN.test(address)) {
        throw noSuchAddress(spec.kind, address, 'use lan, mesh, vip, or a server’s host name or IP address')
      }
      return address
  }
}

const HOST_NAME_PATTERN = /^(?=.{1,253}$)[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?$/
