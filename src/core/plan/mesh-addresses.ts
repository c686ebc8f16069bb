/**
 * Allocates mesh addresses from a counter in the plan, so that no address is ever reused (rule 5 of docs/protocol.md).
 */
import { ipv4FromNumber, ipv4ToNumber } from '../base/ipv4.ts'
import type { Claim } from '../base/record.ts'
import type { ClusterSettings } from '../base/settings.ts'

export const FIRST_ADDRESS_NUMBER = 1

export const prefixLength = (cidr: string): number => Number(cidr.split('/')[1])

export const addressCapacity = (cidr: string): number => 2 ** (32 - prefixLength(cidr)) - 2

/** Returns an address of the CIDR by its number. The caller must check it against {@link addressCapacity} first. */
export const meshAddress = (cidr: string, addressNumber: number): string =>
  ipv4FromNumber(ipv4ToNumber(cidr.split('/')[0] ?? '') + addressNumber)

export function assignAddress(settings: ClusterSettings, addressNumber: number, claim: Claim): string {
  if (settings.vpnMode === 'none') return claim.lanAddress ?? ''
  return meshAddress(settings.vpnCidr, addressNumber)
}

export const isOutOfAddresses = ({ vpnMode, vpnCidr }: ClusterSettings, nextAddress: number): boolean =>
  vpnMode === 'wireguard' && nextAddress > addressCapacity(vpnCidr)
