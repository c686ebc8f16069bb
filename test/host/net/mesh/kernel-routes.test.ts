import { expect, it } from 'vitest'
import { routedDevice } from '../../../../src/host/net/mesh/kernel-routes.ts'
import { toolFailed, toolMissing } from '../../../../src/host/net/mesh/mesh-problems.ts'
import { permissionError } from '../../../../src/host/net/mesh/network-tools.ts'

it.each([
  ['the name of the outgoing interface', '[{"dev":"tailscale0"}]\n', 'tailscale0'],
  ['no interface for a local address', '[{"type":"local","dev":"lo"}]\n', null],
  ['no interface if the output is empty', '', null],
])('parsing the output of `ip route get` returns %s', async (_label, stdout, device) => {
  expect(await routedDevice(Promise.resolve({ stdout }))).toBe(device)
})

it('muster attributes a failed `ip` route lookup to a `prohibit` route only if the error is "Permission denied"', async () => {
  const denied = permissionError('ip', 'ip -batch', 'RTNETLINK answers: Permission denied')
  expect(await routedDevice(Promise.reject(denied))).toBe('prohibit')
  for (const error of [toolFailed('ip -batch', 'no answer in 10 s'), toolMissing('ip')])
    expect(await routedDevice(Promise.reject(error))).toBeNull()
})
