/** Reads the kernel's ARP table. */
import { readFileSync } from 'node:fs'

/** Looks up the MAC address of a recently contacted IP address in the ARP table. */
export function findMacAddress(address: string | null): string | null {
  const rows = readFileSync('/proc/net/arp', 'utf8')
    .split('\n')
    .map((line) => line.split(/\s+/))
  // The fourth column is the hardware address.
  return rows.find(([ip]) => ip === address)?.[3] ?? null
}
