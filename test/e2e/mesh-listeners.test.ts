/** Connects to muster's servers on a mesh address from inside the cluster, and from the LAN. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, createCluster, startAll, statusOf, TIMEOUT_MS, untilReady } from './cluster.ts'

const VOLUMES = join(import.meta.dirname, '../../src/features/volumes')
/** Starts the servers of a volume backup and of a volume move at an address, and saves their ports. */
const VOLUME_SERVERS = `
const { serveRepository } = await import('${VOLUMES}/backup-server/rest-server.ts')
const { Transfers } = await import('${VOLUMES}/machine/transfer.ts')
const [host, { signal }] = [process.argv[1], new AbortController()]
const { port } = await new Transfers().receive('/run/incoming-' + host, { order: 'move', host }, signal)
await serveRepository({ address: '/run/none' }, { host, mayAppend: false, signal }, ({ address }) => {
  fs.writeFileSync('/run/ports-' + host, JSON.stringify({ rsync: port, restic: address.match(/:(\\d+)\\/$/)[1] }))
  return new Promise(() => {})
})`
/** Prints the first line that a server sends, and fails if the server is unreachable. */
const FIRST_LINE = `exec 3<>/dev/tcp/$0/$1
trap '' PIPE; printf 'GET /metrics HTTP/1.0\\r\\nHost: %s\\r\\n\\r\\n' $0 >&3 || true; head -n 1 <&3 || true`
const POD = `ip netns add pod; ip link add cni0 up type veth peer name eth0 netns pod
ip address add 10.42.0.1/24 dev cni0; ip -n pod address add 10.42.0.9/24 dev eth0
ip -n pod link set eth0 up; ip -n pod route add default via 10.42.0.1`

let cluster: Cluster
let meshAddress: string

async function startVolumeServers(address: string): Promise<Record<string, number>> {
  const server = cluster.host(1)
  server.spawn([process.execPath, '-e', VOLUME_SERVERS, address])
  const readPorts = async () => (await server.exec(['cat', `/run/ports-${address}`])).stdout || null
  return JSON.parse(await until('the servers listen', readPorts, { timeoutMs: TIMEOUT_MS }))
}

const firstLine = (client: LabHost, address: string, port = 0, prefix: string[] = []): Promise<string> =>
  outputOf(client.exec([...prefix, 'bash', '-ec', FIRST_LINE, address, String(port)]))

beforeAll(async () => {
  cluster = await createCluster({ name: 'listeners', hosts: 3, expect: 2 })
  const [server, member, outsider] = [cluster.host(1), cluster.host(2), cluster.host(3)]
  await startAll([server, member])
  await untilReady([server, member])
  meshAddress = (await statusOf(server)).self.address ?? ''

  await outputOf(outsider.exec(['ip', 'route', 'add', meshAddress, 'via', server.access.address()]))
  await outputOf(server.exec(['sh', '-ec', POD]))
}, TIMEOUT_MS)
afterAll(() => cluster?.lab.destroy())

it('the servers on a mesh address answer members, pods and the machine itself, but not the LAN', async () => {
  const { restic, rsync } = await startVolumeServers(meshAddress)
  const answersTo = (client: number, ...prefix: string[]): Promise<string[]> =>
    Promise.all(
      [7947, restic, rsync].map((port) => firstLine(cluster.host(client), meshAddress, port, prefix)),
    )
  const answers = ['HTTP/1.1 200 OK', 'HTTP/1.1 401 Unauthorized', expect.stringContaining('@RSYNCD')]

  expect(await answersTo(1)).toEqual(answers)
  expect(await answersTo(2)).toEqual(answers)
  expect(await answersTo(1, 'ip', 'netns', 'exec', 'pod')).toEqual(answers)
  expect(await answersTo(3)).toEqual(['', '', ''])
})

it('the volume servers on a LAN address, as with `vpn.mode: none`, answer the LAN', async () => {
  const lanAddress = cluster.host(1).access.address()
  const { restic, rsync } = await startVolumeServers(lanAddress)

  expect(await firstLine(cluster.host(3), lanAddress, restic)).toBe('HTTP/1.1 401 Unauthorized')
  expect(await firstLine(cluster.host(3), lanAddress, rsync)).toContain('@RSYNCD')
})
