/** Measures the CLI against fake sites, through a real rendezvous with its default limits. Everything runs on loopback. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { stringify } from 'yaml'
import { makeOperatorKey } from '../../src/cli/operator/operator-key.ts'
import { readClusterFiles } from '../../src/config.ts'
import { deriveKeys, makeToken } from '../../src/core/base/token.ts'
import { Registration } from '../../src/features/remote-relay/registration.ts'
import { createTlsCredentials } from '../../src/host/api/remote/certificate.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { TokenHistory } from '../../src/host/net/p2p/admission/token-history.ts'
import { FakeSite } from '../fleet/fake-site.ts'
import { EXAMPLE_APP } from '../k3s/with-add-ons.ts'
import { freePort } from '../machines/free-port.ts'
import { until } from '../machines/until.ts'
import { type Figure, inSeconds } from './figure.ts'
import type { Bench } from './setting.ts'

const ROUND_TRIP_MS = 50
const HOST = '127.0.0.1'
const DIGEST = 'a'.repeat(64)
const PRINT_USAGE =
  '--import=data:text/javascript,process.on("exit",()=>console.error(JSON.stringify(process.resourceUsage())))'

export const fleet = async (bench: Bench): Promise<Figure[]> => [
  ...(await measure(20, bench)),
  ...(await measure(200, bench)),
]

/** Returns the port of a delayed link to `port`. Each link has its own source address, as a site's uplink does. */
async function delayedLink(port: number, index: number, cleanup: AsyncDisposableStack): Promise<number> {
  const options = { noDelay: true, allowHalfOpen: true }
  const server = createServer(options, (near) => {
    const far = connect({ ...options, host: HOST, port, localAddress: `127.1.${index}.1` })
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      from.on('data', (data) => setTimeout(() => to.write(data), ROUND_TRIP_MS / 2))
      from.on('end', () => setTimeout(() => to.end(), ROUND_TRIP_MS / 2))
      from.on('error', () => setTimeout(() => to.destroy(), ROUND_TRIP_MS / 2))
    }
    // The TCP handshake takes one round trip.
    near.pause()
    setTimeout(() => near.resume(), ROUND_TRIP_MS)
  }).listen(0, HOST)
  cleanup.defer(() => void server.close())
  await once(server, 'listening')
  return (server.address() as AddressInfo).port
}

async function measure(count: number, { program, runs }: Bench): Promise<Figure[]> {
  await using cleanup = new AsyncDisposableStack()
  const folder = cleanup.use(mkdtempDisposableSync(join(tmpdir(), 'muster-fleet-'))).path
  const write = (name: string, content: string | object): string => {
    writeFileSync(join(folder, name), typeof content === 'string' ? content : stringify(content), {
      mode: 0o600,
    })
    return join(folder, name)
  }
  const [node, ...main] = program.argv
  const port = await freePort()
  const listen = ['--listen', `${HOST}:${await freePort()}`, '--remote-port', `${port}`]
  const rendezvous = execa(node, [...main, 'rendezvous', '--state', folder, ...listen], { reject: false })
  cleanup.defer(() => void rendezvous.kill())

  const key = join(folder, 'key.pem')
  const { operator } = makeOperatorKey(key)
  const settings = write('settings.yaml', { muster: { replace_after: '30m' } })
  const { cluster } = readClusterFiles([settings], {})
  const sites = Array.from({ length: count }, (_, index) => new FakeSite(`shop-${index}`, operator, cluster))
  const online = sites.filter((_, index) => index % 20 !== 19)
  const apps = { shop: EXAMPLE_APP, till: EXAMPLE_APP.replaceAll('shop', 'till') }
  const registered = new Set<FakeSite>()
  for (const [index, site] of online.entries()) {
    site.digest = DIGEST
    for (const [name, text] of Object.entries(apps)) site.setApp(name, text)
    const token = makeToken(randomBytes(32), 1, site.network, null)
    const at = { host: HOST, port: await delayedLink(port, index + 1, cleanup) }
    const registration = new Registration(at, await createTlsCredentials(site.key), {
      ...{ self: site.id, view: site.view(), members: () => [], clock: SYSTEM_CLOCK },
      token: new TokenHistory(token, deriveKeys(token).networkId, folder),
      log: (_, event) => void (event === 'remote.registered' && registered.add(site)),
    })
    cleanup.defer(() => registration.stop())
  }
  await until('all sites register', () => registered.size === online.length, { timeoutMs: 120_000 })

  const office = `${HOST}:${await delayedLink(port, 0, cleanup)}`
  const contexts = sites.map(({ id, network }) => [
    network,
    { key, rendezvous: [office], members: { [id]: { name: 'till', server: true } } },
  ])
  const env = { MUSTER_CONTEXTS: write('contexts.yaml', { contexts: Object.fromEntries(contexts) }) }
  const names = sites.map(({ network }) => network)
  write('fleet.yaml', {
    waves: [names.slice(0, 2), names.slice(2, 10), names.slice(10)].map((sites, name) => ({ name, sites })),
    settings,
    image: `https://files.example.org/os.img@sha256:${DIGEST}`,
    apps: {
      shop: { source: write('shop.yaml', apps.shop) },
      till: { source: write('till.yaml', apps.till) },
    },
  })
  const figures: Figure[] = []
  for (const [title, words, state, limit] of [
    ['sites', [], 'formed', 15],
    ['sites apply without changes', ['apply', folder], 'passed', 60],
  ] as const) {
    const [seconds, cpuSeconds, samples]: [number[], number[], number[]] = [[], [], []]
    while (seconds.length < runs) {
      const { stdout, stderr, durationMs } = await execa(
        node,
        [PRINT_USAGE, ...main, 'sites', ...words, '--json'],
        // The offline sites make `sites apply` exit with 7.
        { env, extendEnv: false, reject: false },
      )
      const others = JSON.parse(stdout).sites.filter((site: { state: string }) => site.state !== state)
      if (others.length !== count - online.length)
        throw new Error(`${title}: ${others.length} sites are not ${state}: ${JSON.stringify(others)}`)
      seconds.push(durationMs / 1_000)
      const usage: NodeJS.ResourceUsage = JSON.parse(stderr.split('\n').at(-1) ?? '')
      cpuSeconds.push((usage.userCPUTime + usage.systemCPUTime) / 1e6)
      samples.push(usage.maxRSS / 1_024)
    }
    const name = `${title}, ${count} sites`
    figures.push(inSeconds(name, seconds, limit), inSeconds(`${name}, CPU time`, cpuSeconds, limit), {
      name: `${name}, peak RSS`,
      unit: 'MiB',
      samples,
      target: { bound: 'below', value: 300 },
    })
  }
  return figures
}
