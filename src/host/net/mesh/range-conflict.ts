/**
 * Checks that no other interface uses the mesh range. An interface that muster created before `vpn.interface` was
 * changed is removed. Any other conflict is reported as an error.
 */
import type { MeshSpec } from '../../../core/plan/specs.ts'
import { HOSTS_FILE, writeHostNames } from '../hosts-file.ts'
import { findConflicts } from '../ranges/conflicts.ts'
import { localNetworks } from '../ranges/local-networks.ts'
import { rangeOverlapError } from './mesh-problems.ts'
import { hasAddress, linkNamed, type NetworkScan, scanNetwork } from './network-scan.ts'
import { readWireguardDump, removeInterface } from './wireguard-interface.ts'

export async function freeMeshRange(
  spec: MeshSpec,
  interfaceName: string,
  localPublicKey: string,
): Promise<NetworkScan> {
  const { cidr, address } = spec
  const scan = await scanNetwork()
  const link = linkNamed(scan, interfaceName)
  if (link !== null && hasAddress(link, address, cidr)) return scan

  const [conflict] = findConflicts(
    [{ purpose: 'mesh', cidr }],
    localNetworks(scan.routes, interfaceName),
    'formed',
  )
  if (conflict === undefined) return scan

  const { device } = conflict.use
  if (device === undefined || !(await isManagedInterface(device, localPublicKey))) {
    throw rangeOverlapError(conflict)
  }
  await removeInterface(device)
  // The interface stays if its wireguard-go is not visible to muster, for example in another PID namespace.
  if (linkNamed(await scanNetwork(), device) !== null) throw rangeOverlapError(conflict)

  // Also remove the host names that muster added to /etc/hosts for the mesh interface that it just deleted.
  await writeHostNames(HOSTS_FILE, device, []).catch(() => undefined)
  return await freeMeshRange(spec, interfaceName, localPublicKey)
}

const isManagedInterface = async (interfaceName: string, localPublicKey: string): Promise<boolean> =>
  (await readWireguardDump(interfaceName).catch(() => null))?.publicKey === localPublicKey
