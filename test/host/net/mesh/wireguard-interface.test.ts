import { expect, it } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshSpec } from '../../../../src/core/plan/specs.ts'
import { startMesh } from '../../../../src/host/net/mesh/mesh.ts'
import { freeMeshRange } from '../../../../src/host/net/mesh/range-conflict.ts'
import {
  ensureWireguardInterface,
  removeInterface,
  removeInterfaceIfPresent,
} from '../../../../src/host/net/mesh/wireguard-interface.ts'
import { eventually } from '../../../eventually.ts'
import { fakePrograms } from '../fake-programs.ts'

const NAME = 'fake0'
const ORDER: MeshSpec = {
  mode: 'wireguard',
  address: '198.18.0.1',
  cidr: '198.18.0.0/24',
  network: 'shop',
  name: 'rack-1',
  peers: [],
}

/** An `ip` that lists the interface until the file `$0.gone` exists, and runs `onDelete` for `ip link delete`. */
function ipWith(kind: 'wireguard' | 'tun', onDelete: string): string {
  const link = { ifname: NAME, mtu: 1_420, flags: [], linkinfo: { info_kind: kind }, addr_info: [] }
  const route = { dst: ORDER.cidr, dev: NAME }
  return `case "$*" in
    'link delete'*) ${onDelete} ;;
    *) [ -e "$0.gone" ] && echo '[]' || printf '%s\\n' '${JSON.stringify([link])}' '${JSON.stringify([route])}' ;;
  esac`
}
const OUT_OF_MEMORY = 'echo "RTNETLINK answers: Cannot allocate memory" >&2; exit 2'

it('removing the mesh interface fails if `ip link delete` leaves the interface in place', async () => {
  fakePrograms({ ip: ipWith('wireguard', OUT_OF_MEMORY) })
  await expect(removeInterfaceIfPresent(NAME)).rejects.toThrow('Cannot allocate memory')
})

it('removing the mesh interface succeeds if another program has just deleted the interface', async () => {
  const calls = fakePrograms({
    ip: ipWith('wireguard', ': >"$0.gone"; echo "Cannot find device" >&2; exit 1'),
  })
  await removeInterface(NAME)
  expect(calls()).toContain(`ip link delete dev ${NAME}`)
})

it('a machine without `ip` has no mesh interface to remove', async () => {
  fakePrograms({})
  await expect(removeInterface(NAME)).rejects.toMatchObject({ problem: { code: 'mesh.no-ip' } })
  await expect(removeInterfaceIfPresent(NAME)).resolves.toBeUndefined()
})

it('wireguard-go is not started if another program has just created an interface with the same name', async () => {
  const calls = fakePrograms({ ip: 'echo "RTNETLINK answers: File exists" >&2; exit 2', 'wireguard-go': '' })
  await expect(ensureWireguardInterface(NAME, null, () => undefined)).rejects.toThrow('File exists')
  expect(calls()).toEqual([`ip link add dev ${NAME} type wireguard`])
})

it.each([
  [
    'has this machine’s key, but no wireguard-go that muster could stop',
    "printf 'secret\\town-key\\t1\\toff'",
  ],
  ['has another key', "printf 'secret\\tother-key\\t1\\toff'"],
  ['cannot be read by `wg`', 'echo "Operation not permitted" >&2; exit 1'],
])(
  'an interface in the mesh range is reported as a conflict if it %s',
  { timeout: 30_000 },
  async (_, wg) => {
    const calls = fakePrograms({ ip: ipWith('tun', ':'), wg })
    await expect(freeMeshRange(ORDER, 'renamed0', 'own-key')).rejects.toMatchObject({
      problem: { code: 'mesh.range-overlap' },
    })
    expect(calls().join()).not.toContain('delete')
  },
)

it('the mesh reports a failing `ip`, retries, and logs that it could not remove its interface when it stops', async () => {
  const calls = fakePrograms({ ip: OUT_OF_MEMORY })
  const events: string[] = []
  const mesh = startMesh({
    interfaceName: NAME,
    listenPort: 51_871,
    privateKey: new Uint8Array(32).fill(1),
    isClusterInternal: () => false,
    services: () => [],
    podsBypassMesh: () => false,
    onObservedState: () => undefined,
    log: (_, event) => events.push(event),
    count: () => undefined,
  })
  const peer = { id: nodeId('peer'), name: 'rack-2', address: '198.18.0.2', endpoints: [], session: null }
  mesh.apply({ ...ORDER, peers: [{ ...peer, wireguardKey: new Uint8Array(32) }] })

  await eventually(() => expect(calls().length).toBeGreaterThan(1))
  const facts = mesh.observedState()
  await mesh.stop(false)

  expect(facts).toMatchObject({ up: false, peers: [{ path: 'none' }], problems: [{ code: 'mesh.failed' }] })
  expect(events).toEqual(['mesh.failed', 'mesh.failed'])
})
