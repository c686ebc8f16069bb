/**
 * Breaks three servers that have systemd and the Debian package, and repairs them with the commands in muster's hints.
 * The tests build on each other. dist/manual gets a transcript.
 */
import { basename } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type DebianMachine, HOME } from '../../lab/manual/debian-machine.ts'
import type { StatusProblem } from '../../src/core/status/status.ts'
import { TOKEN } from '../config/config-files.ts'
import { defined } from '../defined.ts'
import { typeFromHint } from '../e2e/systemd-site.ts'
import { ROOT, Shop } from '../manual/shop.ts'
import { supply } from '../manual/supplies.ts'
import { TIMEOUT_MS } from './machines.ts'

const INSTALL = `dpkg --force-depends -i ${HOME}/*.deb`
const WRITE_SECRETS = 'umask 077; echo 0123456789abcdef0123 >/run/key; echo robots-secret >/run/login'
const RECEIVER = `require('http').createServer(async (request, response) => {
  const body = Buffer.concat(await request.toArray())
  require('fs').appendFileSync('/srv/alerts', (request.headers['muster-signature'] ?? 'unsigned') + ' ' + body + '\\n')
  response.end()
}).listen(8080)`

let shop: Shop
let servers: readonly DebianMachine[]
const rack = (number: number): DebianMachine => defined(servers[number - 1])

beforeAll(async () => {
  const built = process.env.MUSTER_DEB ?? (await execa('npm', ['run', 'build'], { cwd: ROOT })).stdout
  const debianPackage = defined(/^\/.*\.deb$/m.exec(built)?.[0])
  shop = await Shop.open('8G')
  servers = shop.racks.slice(0, 3)
  const { first } = await supply(shop)
  await shop.offerK3s(first.path, first.version)
  shop.laptop.receive(process.execPath, 'node')
  await shop.shell(
    shop.laptop,
    `touch /srv/alerts; cat >/srv/hook.js; systemd-run ${HOME}/node /srv/hook.js`,
    RECEIVER,
  )
  const config = `muster:
  token: ${TOKEN}
  address: 10.77.0.100
  distribution: {args: ["--disable=traefik,servicelb,local-storage"]}
  events: {webhook: "http://${shop.laptop.address}:8080/", key_file: /run/key}
  os: {registries: [{host: "${shop.laptop.address}:5000", username: robot, password_file: /run/login}]}\n`
  await Promise.all(
    servers.map(async (server) => {
      server.receive(debianPackage, basename(debianPackage))
      expect(await type(server, INSTALL)).not.toContain('is stopped')
      await shop.shell(server, `${WRITE_SECRETS}; mkdir -p /etc/muster; cat >/etc/muster/muster.yaml`, config)
    }),
  )
})
afterAll(() => shop?.close())

/** Returns the output without its line breaks. */
async function type(machine: DebianMachine, line: string): Promise<string> {
  const { text } = await machine.type(line, { isRoot: true, timeoutMs: TIMEOUT_MS })
  shop.note(`${machine.name}# ${line}\n${text}`)
  return text.replace(/\s+/g, ' ')
}

async function untilProblem(machine: DebianMachine, code: string): Promise<StatusProblem> {
  let found: StatusProblem | undefined
  await shop.eventually(`${machine.name} reports ${code}`, async () => {
    const { problems } = await shop.status(machine)
    found = problems.find((problem) => problem.code === code)
    expect(found, JSON.stringify(problems)).toBeDefined()
  })
  return defined(found)
}

const untilHealthy = (): Promise<void> =>
  shop.eventually('all servers are ready and report no problem', async () => {
    for (const server of servers) {
      const { self, problems, distribution } = await shop.status(server)
      expect(problems.filter(({ severity }) => severity !== 'info')).toEqual([])
      expect(self.stage).toBe('ready')
      expect(distribution.members.filter(({ voter, healthy }) => voter && healthy)).toHaveLength(3)
    }
  })

const alertsWith = async (text: string): Promise<string[]> =>
  (await shop.shell(shop.laptop, 'cat /srv/alerts')).split('\n').filter((line) => line.includes(text))
const untilAlert = (text: string): Promise<void> =>
  shop.eventually(`an alert says "${text}"`, async () => expect(await alertsWith(text)).not.toEqual([]))

it('names a duplicate address, iptables rules and a noexec mount, and forms the cluster after their repair', async () => {
  const clone = shop.racks[3]
  await shop.shell(clone, `ip address add ${rack(1).address}/32 dev eth0`)
  await shop.shell(
    rack(2),
    `iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -A INPUT -i lo -j ACCEPT
    iptables -A INPUT -j REJECT; iptables -A FORWARD -j REJECT`,
  )
  await shop.shell(rack(3), 'mount --rbind /var /var; mount -o remount,bind,noexec /var')
  expect(await Promise.all(servers.map((server) => type(server, 'muster doctor')))).toEqual([
    expect.stringContaining('no address of eth0'),
    expect.stringContaining('iptables blocks muster'),
    expect.stringContaining('/var is mounted with noexec'),
  ])
  await Promise.all(servers.map((server) => type(server, 'systemctl enable --now muster')))
  await untilProblem(rack(1), 'network.duplicate-address')
  const firewall = await untilProblem(rack(2), 'firewall.blocks')
  await shop.shell(clone, `ip address delete ${rack(1).address}/32 dev eth0`)
  await type(rack(2), 'muster status')
  await typeFromHint(rack(2), firewall.hint, /^iptables/)
  const noexec = await untilProblem(rack(3), 'k3s.unusable-binary')
  expect(await type(rack(3), 'muster status')).not.toContain('replace the file')
  await typeFromHint(rack(3), noexec.hint, /^mount/)
  await untilHealthy()
  expect(await type(rack(2), 'muster doctor')).toContain('ok iptables ok nftables')
})

it('says that muster is stopped after a reinstallation, in the package’s output, the status and the alert', async () => {
  expect(await type(rack(1), `dpkg -r muster; ${INSTALL}`)).toContain('systemctl start muster')
  const { hint } = await untilProblem(rack(2), 'node.no-daemon.rack-1')
  expect(await type(rack(2), 'muster status')).not.toContain('power')
  expect(await type(rack(1), 'muster doctor')).toContain('systemctl start muster')
  await untilAlert('muster there is stopped')
  await typeFromHint(rack(1), hint, /^systemctl/)
  await untilHealthy()
})

it('sends one alert for a disk whose usage moves around the limit, and shows it on the other servers', async () => {
  for (const percent of [91, 88, 92]) {
    const missing = `df -k --output=used,avail / | awk 'END { print int(($1 + $2) * ${percent} / 100 - $1) }'`
    await shop.shell(
      rack(2),
      `touch /srv/big; size=$(($(du -k /srv/big | cut -f1) + $(${missing})))K
      truncate -s $size /srv/big; fallocate -l $size /srv/big`,
    )
    await shop.eventually(`the disk is ${percent} % full`, async () =>
      expect(await untilProblem(rack(2), 'disk.filling')).toMatchObject({
        severity: 'warning',
        message: expect.stringContaining(`${percent} % full`),
      }),
    )
    await untilAlert('% full')
  }
  const elsewhere = await type(rack(3), 'muster status')
  expect(elsewhere).toContain('warning: rack-2: the disk at')
  expect(elsewhere).not.toContain('pressure')
  await shop.shell(rack(2), 'rm /srv/big')
  await untilAlert('disk.filling is over')
  expect(await alertsWith('% full')).toHaveLength(1)
})

it('names a VPN route that takes the LAN', async () => {
  await shop.shell(
    rack(3),
    `ip link add tailscale0 type veth; ip link set tailscale0 up; ip rule add priority 5270 lookup 52
    ip route add $(ip route show dev eth0 proto kernel | cut -d' ' -f1) dev tailscale0 table 52`,
  )
  const { hint } = await untilProblem(rack(3), 'network.policy-route')
  expect((await untilProblem(rack(3), 'address.no-network')).message).toContain('tailscale0')
  await typeFromHint(rack(3), hint, /^ip rule/)
  await untilHealthy()
})

it('starts after a reboot that loses a password and the webhook’s key, and uses the key once it is back', async () => {
  const server = rack(1)
  await server.run(['systemctl', 'reboot'])
  await server.untilBooted(2, TIMEOUT_MS)
  expect((await untilProblem(server, 'config.file-unusable')).message).toMatch(/\/run\/login.*\/run\/key/)
  expect(await type(server, 'muster config check; echo exit $?')).toContain('exit 2')
  expect(await type(server, 'muster events test')).toContain('cannot be signed')
  await shop.eventually('the server is ready', async () =>
    expect((await shop.status(server)).self.stage).toBe('ready'),
  )
  await type(server, 'muster status')
  await shop.shell(server, WRITE_SECRETS)
  await untilHealthy()
  expect(await type(server, 'muster events test')).toContain('answers with 200')
  expect(await alertsWith('unsigned')).toEqual([])
  await shop.expectNoFailure()
})
