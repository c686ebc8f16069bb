/** The syntax of the shared address settings. */
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import { describeValue } from '../config-error.ts'
import { checkedString } from '../reading/values.ts'

/**
 * The schema of the cluster's virtual IP. A prefix length such as /24 is accepted but dropped, because each server
 * takes the subnet from its own network interface.
 */
export const addressKey = () =>
  checkedString('an IP address', addressError).transform((value) =>
    ipaddr.parse(withoutPrefix(value)).toString(),
  )

const withoutPrefix = (value: string): string =>
  ipaddr.isValidCIDR(value) ? value.replace(/\/\d+$/, '') : value

function addressError(value: string): string | null {
  if (!isRoutableUnicast(withoutPrefix(value))) {
    return `must be a free IP address on the LAN, such as 192.168.1.10, not ${describeValue(value)}`
  }
  if (!value.includes('/')) return null

  const [address, bits] = ipaddr.parseCIDR(value)
  const family = address.kind() === 'ipv4' ? ipaddr.IPv4 : ipaddr.IPv6
  const hasSeveralHosts = bits < address.toByteArray().length * 8 - 1
  return hasSeveralHosts && family.networkAddressFromCIDR(value).toString() === address.toString()
    ? `is the whole network ${value}: write one free address in it, without /${bits}`
    : null
}

/** Whether the value is a unicast IP address that other machines can reach. */
const isRoutableUnicast = (value: string): boolean =>
  isIP(value) !== 0 &&
  ['private', 'unicast', 'uniqueLocal', 'carrierGradeNat', 'reserved'].includes(ipaddr.parse(value).range())
