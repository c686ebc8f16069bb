import { expect, it } from 'vitest'
import { parseUplinks } from '../../../../src/host/net/mesh/pod-routes.ts'

const HEAD = 'Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT'
const line = (device: string, destination: string, gateway: string): string =>
  [device, destination, gateway, '0003', '0', '0', '100', '00000000', '0', '0', '0'].join('\t')
const LAN = line('eth0', '0001A8C0', '00000000')
const [CABLE, MOBILE] = [line('eth0', '00000000', '0101A8C0'), line('wwan0', '00000000', '0100000A')]
const table = (...lines: readonly string[]): string => [HEAD, ...lines, ''].join('\n')

it('muster detects an uplink change if the default route changes, but not if a pod route is added', () => {
  const uplinks = parseUplinks(table(CABLE, LAN))
  expect(parseUplinks(table(MOBILE, LAN))).not.toEqual(uplinks)
  expect(parseUplinks(table(CABLE, LAN, line('cni0', '00002A0A', '00000000')))).toEqual(uplinks)
})
