import { expect, it } from 'vitest'
import { routedDevice } from '../../../../src/host/net/mesh/kernel-routes.ts'
import { toolFailed, toolMissing } from '../../../../src/host/net/mesh/mesh-problems.ts'
import { permissionError } from '../../../../src/host/net/mesh/network-tools.ts'

it.each([
  ['[{"dev":"tailscale0"}]\n', 'tailscale0'],
  ['[{"type":"local","dev":"lo"}]\n', null],
  ['', null],
])('the `ip route get` output %j is parsed as the outgoing device %s', async (stdout, device) => {
  expect(await routedDevice(Promise.resolve({ stdout }))).toBe(device)
})

it('a failed route lookup is read as a `prohibit` route only if the error is "Permission denied"', async () => {
  const denied = permissionError('ip', 'ip -batch', 'RTNETLINK answers: Permission denied')
  expect(await routedDevice(Promise.reject(denied))).toBe('prohibit')
  for (const error of [toolFailed('ip -batch', 'no answer in 10 s'), toolMissing('ip')])
    expect(await routedDevice(Promise.reject(error))).toBeNull()
})
