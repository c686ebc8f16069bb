/**
 * Runs a mesh in an empty network namespace, on the interface named by the argument. A temporary WireGuard peer (a
 * beacon) makes WireGuard send a handshake to a local socket while the desired state changes. The script then checks
 * the mesh's routes and routing rule, and prints the results as JSON.
 */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshSpec, ObservedMeshState } from '../../../../src/core/plan/specs.ts'
import { type Mesh, startMesh } from '../../../../src/host/net/mesh/mesh.ts'
import { formatWireguardKey, wireguardKeys } from '../../../../src/host/state/identity/wireguard-keys.ts'
import {
  initiationMatcher,
  isHandshakeInitiation,
} from '../../../../src/tools/rendezvous-server/port-observer.ts'

const run = (command: string): string => execFileSync('sh', ['-ec', command], { encoding: 'utf8' })
const orderOf = (peers: number): MeshSpec => ({
  mode: 'wireguard',
  address: '10.86.0.1',
  cidr: '10.86.0.0/16',
  network: 'lone',
  name: 'lone',
  peers: Array.from({ length: peers }, (_, index) => ({
    id: nodeId(`node-${index}`),
    name: `node-${index}`,
    address: `10.86.0.${index + 2}`,
    wireguardKey: wireguardKeys(randomBytes(32)).publicKey,
    endpoints: [],
    session: null,
  })),
})

if (process.argv[1] === import.meta.filename) {
  const name = process.argv[2] ?? ''
  run('ip link set lo up')
  const waiting = new Set<() => void>()
  const { privateKey } = wireguardKeys(randomBytes(32))
  /** Commands that run just after the mesh has added its routing rule. */
  const afterRule: string[] = []
  const begin = (interfaceName: string): Mesh =>
    startMesh({
      interfaceName,
      listenPort: 51_871,
      privateKey,
      isClusterInternal: () => false,
      services: () => ['10.43.0.0/16'],
      podsBypassMesh: () => false,
      onObservedState: () => {
        for (const poll of waiting) poll()
      },
      log: (_, event) => {
        if (event === 'mesh.range.claimed') for (const command of afterRule.splice(0)) run(command)
      },
      count: () => undefined,
    })
  let mesh = begin(name)
  const facts = (test: (facts: ObservedMeshState) => boolean): Promise<void> =>
    new Promise((resolve) => {
      const poll = (): void => {
        if (test(mesh.observedState()) && waiting.delete(poll)) resolve()
      }
      waiting.add(poll)
      poll()
    })
  const peersOf = (): string[] => run(`wg show ${name} peers`).trim().split('\n')

  mesh.apply(orderOf(1))
  await facts(({ up }) => up)
  const socket = createSocket('udp4').bind(0, '127.0.0.1')
  await once(socket, 'listening')
  const key = randomBytes(32)
  const arrived = once(socket, 'message')
  await mesh.setBeacon(formatWireguardKey(key), `127.0.0.1:${socket.address().port}`)
  const [datagram, from] = await arrived
  mesh.apply(orderOf(2))
  await facts(({ peers }) => peers.length === 2)
  const during = { peers: peersOf(), traffic: await mesh.traffic(), endpoints: [...(await mesh.endpoints())] }
  await mesh.setBeacon(formatWireguardKey(key), null)
  const after = peersOf()
  const serviceRoute = run('ip route get 10.43.0.1')
  socket.close()
  await mesh.stop(true)

  // Simulate another VPN that routes 10.0.0.0/8 through its own routing table, as Tailscale does.
  run(`ip link add vpn0 type bridge; ip link set vpn0 up; ip address add 100.64.0.9/32 dev vpn0; ip route add 10.0.0.0/8 dev vpn0 table 52
    ip rule add lookup 52 priority 5270`)
  mesh = begin(`${name}b`)
  mesh.apply(orderOf(1))
  await facts(({ up }) => up)
  const links = run('ip -brief link')
  const peerRoute = run('ip route get 10.86.0.2')
  const marked = run('ip -details rule').includes('to 10.86.0.0/16 lookup main proto kernel')
  /** Returns the milliseconds until the route is restored, which must be far below the one-minute poll interval. */
  const restored = async (command: string): Promise<number> => {
    run(command)
    const at = performance.now()
    while (!run('ip route get 10.86.0.2 || true').includes(`dev ${name}b `)) await sleep(100)
    return performance.now() - at
  }
  afterRule.push('ip rule delete priority 5100')
  const restoredMs = [
    await restored('ip rule delete priority 5100'),
    await restored(`ip route delete 10.86.0.0/16 dev ${name}b`),
  ]
  await mesh.stop(false)
  process.stdout.write(
    JSON.stringify({
      port: from.port,
      isMeant: isHandshakeInitiation(datagram) && initiationMatcher(key)(datagram),
      isThere: during.peers.includes(formatWireguardKey(key)),
      counted: during.traffic.length,
      seen: during.endpoints.length,
      isLeft: after.includes(formatWireguardKey(key)),
      left: after.length,
      isServiceLed: new RegExp(`dev ${name} .*src 10.86.0.1`).test(serviceRoute),
      isMarked: marked,
      isSoonRestored: restoredMs.every((ms) => ms < 30_000),
      isAheadOfVpn: peerRoute.includes(`dev ${name}b `),
      rulesLeft: run('ip rule').match(/10\.86/g)?.length ?? 0,
      isRenamed: links.includes(`${name}b`) && !links.includes(`${name} `),
    }),
  )
}
