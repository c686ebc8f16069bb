/** The tutorial's cloud-config, adapted for QEMU machines with the real k3s on an isolated LAN. */
import { parseDocument } from 'yaml'
import { fillPlaceholders } from '../../lab/manual/pages.ts'
import { SHOP_FILE } from './end-to-end-script.ts'

/** The shared address in the documented machines.yaml. */
export const ADDRESS = '192.0.2.10'
/** The name of the manifest that the documented machines.yaml includes. */
export const APP_FILE: string = /- file: (\S+)/.exec(SHOP_FILE)?.[1] ?? ''

/** Returns the documented machines.yaml with the tested k3s, its images, and an SSH key. */
export function machinesFile(token: string, distribution: object, sshKey: string): string {
  const file = parseDocument(fillPlaceholders(SHOP_FILE, { 'muster1…': token }))
  for (const [key, value] of Object.entries(distribution)) file.setIn(['muster', 'distribution', key], value)
  file.set('image', { virtual: true, files: 'files' })
  file.set('ssh_authorized_keys', [sshKey])
  // The lab's DHCP server offers no DNS server, so k3s would otherwise fall back to Google's public DNS.
  const nic = {
    match: { name: 'e*' },
    dhcp4: true,
    nameservers: { addresses: ['192.0.2.254'] },
  }
  file.set('network', { version: 2, ethernets: { one: nic } })
  return file.toString({ defaultStringType: 'QUOTE_DOUBLE', defaultKeyType: 'PLAIN' })
}
