import { expect, it } from 'vitest'
import { routedDevice } from '../../../../src/host/net/mesh/kernel-routes.ts'
import { toolFailed, toolMissing } from '../../../../src/host/net/mesh/mesh-problems.ts'
import { permissionError } from '../../../../src/host/net/mesh/network-tools.ts'

it.each([
  ['[{"dev":"tailscale0"}]\n', 'the outgoing device tailscale0', 'tailscale0'],
  ['[{"type":"local","dev":"lo"}]\n', 'no outgoing device', null],
  ['', 'no outgoing device', null],
])('parsing the `ip route get` output %j finds %s', async (stdout, _, device) => {
  expect(await routedDevice(Promise.resolve({ stdout }))).toBe(device)
})

it('muster attributes a failed `ip` route lookup to a `prohibit` route only if the error is "Permission denied"', async () => {
  const denied = permissionError('ip', 'ip -batch', 'RTNETLINK answers: Permission denied')
  expect(await routedDevice(Promise.reject(denied))).toBe('prohibit')
  for (const error of [toolFailed('ip -batch', 'no answer in 10 s'), toolMissing('ip')])
    expect(await routedDevice(Promise.reject(error))).toBeNull()
})
