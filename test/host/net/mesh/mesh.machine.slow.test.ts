import { describe, expect, vi } from 'vitest'
import { buildHandshakeInitiation } from '../../../../src/host/net/mesh/preferred-path/initiation.ts'
import { wireguardKeys } from '../../../../src/host/state/identity/wireguard-keys.ts'
import {
  answerTo,
  BEFORE_KEYS_EXPIRE,
  countWgSets,
  direct,
  fakePeer,
  it,
  killUserspace,
  meshOf,
  pathsOf,
  problem,
  RESPONSE,
  reaches,
  start,
  WAIT,
  WITHOUT_NET_ADMIN,
  WITHOUT_TUN,
  withoutKernelWireguard,
} from './meshes.ts'

describe.concurrent('in the WireGuard mesh,', () => {
  describe('machines', () => {
    it('all reach each other in a cluster of three', async ({ lab }) => {
      const hosts = await meshOf(lab, 3)
      for (const from of hosts) for (const to of hosts) await reaches(from, to.mesh)
    })

    it('reach subnets that are routed through a peer, such as flannel host-gw pod CIDRs', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      const pods = { of: '10.42.1.0/24', one: '10.42.1.7' }
      const own = '10.42.0.7'
      await b.exec(
        `ip address add ${pods.one}/24 dev lo; ip route add 10.42.0.0/24 via ${a.mesh} dev ${b.interfaceName}`,
      )
      await a.exec(
        `ip address add ${own}/24 dev lo; ip route add ${pods.of} via ${b.mesh} dev ${a.interfaceName}`,
      )
      const answers = () => a.exec(`ping -c 1 -W 1 -I ${own} ${pods.one}`).then(Boolean, () => false)
      await vi.waitFor(async () => expect(await answers()).toBe(true), WAIT)
      await a.exec(`ip route delete ${pods.of}`)
      await vi.waitFor(
        async () => expect(await a.exec('wg show all allowed-ips')).not.toContain(pods.of),
        WAIT,
      )
    })

    it('report the connection type "none" for a peer that is not running', async ({ lab }) => {
      const a = lab.host(1)
      start(a, [lab.host(2).peer()])
      await vi.waitFor(() => expect(a.facts().up).toBe(true), WAIT)
      expect(a.facts()).toEqual({ up: true, peers: [{ id: 'node-2', path: 'none' }], problems: [] })
    })

    it('reach each other over IPv6 alone', async ({ lab }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      for (const host of [a, b]) await host.exec('ip -4 address flush dev eth0')
      start(a, [b.peer(['[fd77::2]:51871'])])
      start(b, [a.peer(['[fd77::1]:51871'])])
      await reaches(a, b.mesh)
    })

    it('lower the MTU on a link that drops full-size packets', async ({ lab }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      await b.exec(`nft 'add table inet line; add chain inet line in { type filter hook input priority 0; }'
        nft add rule inet line in iifname eth0 meta l4proto udp meta length gt 1400 drop`)
      start(a, [b.peer()])
      start(b, [a.peer()])
      await reaches(a, b.mesh)
      const full = (to = b.mesh) => a.exec(`ping -c 1 -W 1 -s 1392 ${to}`).then(Boolean, () => false)
      await vi.waitFor(async () => expect(await full()).toBe(true), WAIT)
      expect(await b.exec(`ip route get ${a.mesh}`)).not.toContain('mtu')
      // Add a pod address and route it as flannel's host-gw backend does.
      await b.exec('ip address add 10.42.1.7/24 dev lo')
      await a.exec(`ip route add 10.42.1.0/24 via ${b.mesh} dev ${a.interfaceName}`)
      await vi.waitFor(async () => expect(await full('10.42.1.7')).toBe(true), WAIT)
      // A program that manages the network may delete the interface.
      await a.exec(`ip link delete ${a.interfaceName}`)
      await reaches(a, b.mesh)
      await vi.waitFor(async () => expect(await full()).toBe(true), WAIT)
    })

    it('do not configure a peer’s endpoint if that endpoint has the local machine’s own IP address', async ({
      lab,
    }) => {
      const [a, b, c] = [lab.host(1), lab.host(2), lab.host(3)]
      start(a, [b.peer([`${a.lan}:51871`]), c.peer()])
      start(c, [a.peer()])
      await reaches(a, c.mesh)
      const key = Buffer.from(b.peer().wireguardKey).toString('base64')
      expect(await a.exec(`wg show ${a.interfaceName} endpoints`)).toContain(`${key}\t(none)`)
    })
  })

  describe('a machine that loses power', () => {
    it('reconnects to an idle peer after restarting, even if the machine’s clock is now a day earlier', async ({
      lab,
    }) => {
      const [a, b] = await meshOf(lab, 2)
      await reaches(b, a.mesh)
      await a.kill()
      await a.exec(`ip link delete ${a.interfaceName}`)
      await vi.waitFor(() => expect(a.userspace()).toBeNull(), WAIT)
      // The last handshake that `b` received from `a` has tomorrow's timestamp.
      const keys = wireguardKeys(Buffer.from(a.privateKeyText, 'base64'))
      const initiation = buildHandshakeInitiation(Date.now() + 86_400_000, keys, b.peer().wireguardKey)
      expect(await answerTo(initiation, a, b)).toBe(RESPONSE)
      start(a, [b.peer()])
      await vi.waitFor(() => expect(a.facts().up).toBe(true), WAIT)
      b.apply([a.peer()])
      await vi.waitFor(() => expect(pathsOf(a)).toEqual({ 'node-2': 'direct' }), BEFORE_KEYS_EXPIRE)
      await reaches(a, b.mesh)
    })
  })

  describe('a muster daemon that restarts after being killed', () => {
    it('restores mesh connectivity if wireguard-go was killed too', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2, withoutKernelWireguard())
      await a.kill()
      killUserspace(a, 'SIGKILL')
      start(a, [b.peer()], withoutKernelWireguard())
      await direct(a)
      await reaches(a, b.mesh)
      await reaches(b, a.mesh)
    })

    it('replaces a wireguard-go process that hangs', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2, withoutKernelWireguard())
      const process = a.userspace()
      await a.kill()
      killUserspace(a, 'SIGSTOP')
      start(a, [b.peer()], withoutKernelWireguard())
      await reaches(a, b.mesh)
      expect(a.userspace()).not.toBe(process)
    })

    it('corrects a wrong private key and IP address on the mesh interface', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      await a.exec(`wg genkey >/tmp/${a.namespace}; wg set ${a.interfaceName} private-key /tmp/${a.namespace}
        rm /tmp/${a.namespace}; ip address flush dev ${a.interfaceName}
        ip address add 10.86.9.9/24 dev ${a.interfaceName}`)
      await a.kill()
      start(a, [b.peer()])
      await reaches(a, b.mesh)
      expect(await a.exec(`ip -4 address show dev ${a.interfaceName}`)).not.toContain('10.86.9.9')
    })
  })

  describe('a machine’s WireGuard interface', () => {
    it('is recreated if the wireguard-go process dies', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2, withoutKernelWireguard())
      killUserspace(a, 'SIGKILL')
      await vi.waitFor(() => expect(a.events()).toContain('mesh.interface.lost'), WAIT)
      await reaches(a, b.mesh)
    })

    it('has a manually removed peer restored the next time that muster configures the interface', async ({
      lab,
    }) => {
      const [a, b] = await meshOf(lab, 2)
      const key = Buffer.from(b.peer().wireguardKey).toString('base64')
      await a.exec(`wg set ${a.interfaceName} peer ${key} remove`)
      a.apply([b.peer(), fakePeer(8)])
      await reaches(a, b.mesh)
    })

    it('has the LAN’s MTU minus the WireGuard overhead', async ({ lab }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      await a.exec('ip link set eth0 mtu 1400')
      start(a, [b.peer()])
      await vi.waitFor(() => expect(a.facts().up).toBe(true), WAIT)
      expect(await a.exec(`ip link show ${a.interfaceName}`)).toContain('mtu 1340')
    })
  })

  describe('interface setup', () => {
    it('reports a problem if a local route overlaps the mesh CIDR', async ({ lab }) => {
      const a = lab.host(1)
      await a.exec('ip route add 10.86.3.0/24 dev eth0')
      start(a, [])
      const { message, hint } = await problem(a, 'mesh.range-overlap')
      expect(message).toContain('10.86.3.0/24 through eth0')
      expect(hint).toContain('vpn.cidr')
      expect(await a.exec('ip -brief link')).not.toContain(a.interfaceName)
      await a.exec('ip route delete 10.86.3.0/24')
      await vi.waitFor(() => expect(a.facts()).toEqual({ up: true, peers: [], problems: [] }), WAIT)
    })

    it.for<[string, string, string[]]>([
      ['mesh.no-wg', 'wg', ['ip', 'wireguard-go']],
      ['mesh.no-ip', 'ip', ['wg', 'wireguard-go']],
      ['mesh.no-wireguard', 'wireguard-go', ['ip', 'wg']],
    ])('reports %s if `%s` is not installed', async ([code, , present], { lab, toolsOf }) => {
      const a = lab.host(1)
      const tools = toolsOf(present)
      start(a, [], present.includes('ip') ? withoutKernelWireguard(tools.path) : { path: tools.path })
      await problem(a, code)
      expect(a.facts().up).toBe(false)
      await a.kill()
      start(a, [])
      await vi.waitFor(() => expect(a.facts().up).toBe(true), WAIT)
    })

    it('reports mesh.not-permitted if the daemon lacks CAP_NET_ADMIN', async ({ lab }) => {
      const a = lab.host(1)
      start(a, [], { wrap: WITHOUT_NET_ADMIN })
      await problem(a, 'mesh.not-permitted')
    })

    it('reports a problem if wireguard-go is needed and the TUN device is missing', async ({ lab }) => {
      const a = lab.host(1)
      start(a, [], { ...withoutKernelWireguard(), wrap: WITHOUT_TUN })
      await problem(a, 'mesh.no-tun')
    })
  })

  describe('the `wg` and `ip` commands that muster uses', () => {
    it('add ten peers with a single `wg set` call', async ({ lab, toolsOf }) => {
      const a = lab.host(1)
      const tools = toolsOf(['ip', 'wg', 'wireguard-go'])
      start(a, [], { path: tools.path })
      await vi.waitFor(() => expect(a.facts().up).toBe(true), WAIT)
      const before = countWgSets(tools)
      a.apply(Array.from({ length: 10 }, (_, index) => fakePeer(index + 20)))
      await vi.waitFor(() => expect(a.facts().peers).toHaveLength(10), WAIT)
      expect(countWgSets(tools) - before).toBe(1)
    })
  })
})
