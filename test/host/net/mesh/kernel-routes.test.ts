import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { MeshSpec } from '../../../../src/core/plan/specs.ts'
import { KernelRoutes, routedDevice } from '../../../../src/host/net/mesh/kernel-routes.ts'
import { toolFailedError, toolMissingError } from '../../../../src/host/net/mesh/mesh-problems.ts'
import { permissionError } from '../../../../src/host/net/mesh/network-tools.ts'
import { fakePrograms } from '../fake-programs.ts'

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
  for (const error of [toolFailedError('ip -batch', 'no answer in 10 s'), toolMissingError('ip')])
    expect(await routedDevice(Promise.reject(error))).toBeNull()
})

describe('the route into the mesh', () => {
  /** The kernel never chooses this source address, so the route always looks broken. */
  const order = { address: '127.9.0.1', cidr: '127.9.0.0/16' } as MeshSpec
  const RULE = 'ip rule add to 127.9.0.0/16 lookup main priority 5100'
  const isRepair = (call: string): boolean => call.includes('-batch')

  function startRoutes(): { routes: KernelRoutes; events: string[] } {
    const events: string[] = []
    const routes = new KernelRoutes({
      interfaceName: 'muster0',
      services: () => [],
      podsBypassMesh: () => false,
      log: (_, event) => events.push(event),
    })
    return { routes, events }
  }

  it.each([
    [
      'an old `ip` rejects `protocol`',
      'Error: argument "protocol" is wrong',
      [`${RULE} protocol kernel`, RULE],
      1,
    ],
    ['the rule exists', 'RTNETLINK answers: File exists', [`${RULE} protocol kernel`], 0],
    ['`ip` may not add rules', 'RTNETLINK answers: Operation not permitted', [`${RULE} protocol kernel`], 0],
  ])('gets at most one policy rule against another VPN if %s', async (_, error, rules, warnings) => {
    const calls = fakePrograms({
      ip: `case "$*" in *protocol*) echo '${error}' >&2; exit 2 ;; *-batch*) echo '[{"dev":"vpn0"}]' ;; esac`,
    })
    const { routes, events } = startRoutes()

    await routes.reconcile(order, true)
    expect(calls().filter((call) => call.startsWith('ip rule add'))).toEqual(rules)
    expect(events).toHaveLength(warnings)
  })

  it('is repaired three times in a row, and then once a minute', async () => {
    vi.useFakeTimers({ toFake: ['performance'] })
    onTestFinished(() => void vi.useRealTimers())
    const calls = fakePrograms({ ip: '' })
    const { routes } = startRoutes()

    for (let pass = 0; pass < 5; pass++) await routes.reconcile(order, false)
    expect(calls().filter(isRepair)).toHaveLength(3)

    vi.advanceTimersByTime(60_000)
    for (let pass = 0; pass < 2; pass++) await routes.reconcile(order, false)
    expect(calls().filter(isRepair)).toHaveLength(4)
  })

  it('is repaired even if the first `ip rule show` failed', async () => {
    const calls = fakePrograms({ ip: '[ -e "$0.ran" ] || { : >"$0.ran"; exit 1; }' })
    const { routes } = startRoutes()

    await routes.reconcile(order, true)
    expect(calls().filter(isRepair)).toHaveLength(0)
    await routes.reconcile(order, false)
    expect(calls().filter(isRepair)).toHaveLength(1)
  })
})
