/** Runs in namespaces of its own. Creates what an earlier daemon leaves behind, removes it, and prints the result. */
import { execSync } from 'node:child_process'
import { join } from 'node:path'
import type { MeshSpec } from '../../../src/core/plan/specs.ts'
import { freeMeshRange } from '../../../src/host/net/mesh/range-conflict.ts'
import { ensureWireguardInterface } from '../../../src/host/net/mesh/wireguard-interface.ts'
import { openAddressRecord } from '../../../src/host/net/shared-address/address-record.ts'
import { stopLeftoverServices } from '../../../src/host/observe/leftover-services.ts'

const [scenario, stateDirectory = ''] = process.argv.slice(2)
const shell = (script: string): string => execSync(`set -e; ${script}`, { encoding: 'utf8' }).trim()

async function renameMeshInterface(): Promise<string[]> {
  await ensureWireguardInterface('old0', null, () => undefined)
  shell(
    'wg genkey | wg set old0 private-key /dev/stdin; ip address add 10.86.0.1/16 dev old0; ip link set old0 up',
  )
  const order: MeshSpec = {
    mode: 'wireguard',
    address: '10.86.0.1',
    cidr: '10.86.0.0/16',
    network: 'shop',
    name: 'rack-1',
    peers: [],
  }
  await freeMeshRange(order, 'new0', shell('wg show old0 public-key'))
  return []
}

async function reset(): Promise<string[]> {
  shell('ip address add 192.0.2.10/32 dev eth0')
  await openAddressRecord(stateDirectory).note({ address: '192.0.2.10', card: 'eth0' })
  return await stopLeftoverServices({
    stateDirectory,
    socketPath: join(stateDirectory, 'api.sock'),
    interfaceName: 'old0',
    k3s: {
      bin: null,
      binDirectory: null,
      dataDirectory: null,
      hooks: { before: [], after: [] },
      externalDb: null,
    },
  })
}

shell('ip link add eth0 type veth peer name cable; ip address add 192.0.2.1/24 dev eth0')
const stopped = await (scenario === 'reset' ? reset() : renameMeshInterface())
console.log(JSON.stringify({ stopped, addresses: shell('ip -4 -brief address').match(/[\d.]+\/\d+/g) }))
process.exit(0)
