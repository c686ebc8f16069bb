import { readdirSync } from 'node:fs'
import { describe, expect, vi } from 'vitest'
import { nodeId } from '../../../../src/core/base/ids.ts'
import { readTextOrNull } from '../../../../src/host/base/files/read.ts'
import {
  countWgSets,
  direct,
  fakePeer,
  identity,
  it,
  meshOf,
  pathsOf,
  problem,
  reaches,
  start,
  takePort,
  UNUSED_ENDPOINT,
  WAIT,
} from './meshes.ts'

describe.concurrent('in the WireGuard mesh,', () => {
  describe('machines', () => {
    it('exchange traffic that appears only in encrypted form on the underlying network', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      await b.exec(`nft 'add table inet lan; add chain inet lan in { type filter hook input priority 0; }'
        nft add rule inet lan in iifname eth0 udp dport != 51871 drop
        nft add rule inet lan in iifname eth0 meta l4proto != udp meta protocol ip drop`)
      await reaches(a, b.mesh)
      expect(await a.pings(b.lan)).toBe(false)
      expect(await a.exec('ip route')).toContain(`10.86.0.0/16 dev ${a.interfaceName} `)
    })

    it('lose access to a peer once that peer removes them from its WireGuard configuration', async ({
      lab,
    }) => {
      const [a, b, c] = await meshOf(lab, 3)
      a.apply([b.peer()])
      await vi.waitFor(() => expect(a.facts().peers.map(({ id }) => id)).toEqual(['node-2']), WAIT)
      await vi.waitFor(async () => expect(await c.pings(a.mesh)).toBe(false), WAIT)
      await reaches(b, a.mesh)
    })

    it('lose access when they are removed, even if they have submitted their own key as a probe key', async ({
      lab,
    }) => {
      const member = lab.host(1, await identity())
      const revoked = lab.host(2, await identity())
      start(member, [revoked.peer()])
      start(revoked, [member.peer()])
      member.join([revoked])
      revoked.join([member])
      await reaches(revoked, member.mesh)
      await vi.waitFor(
        () => {
          revoked.submitOwnKeyAsProbeKey(member)
          expect(revoked.events()).toContain('probe-key.accepted')
        },
        { ...WAIT, interval: 500 },
      )

      member.apply([])
      await vi.waitFor(() => expect(member.facts().peers).toEqual([]), WAIT)
      expect(await revoked.pings(member.mesh)).toBe(false)
    })

    it('stay reachable after an address change', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      await b.exec('ip address delete 192.168.77.2/24 dev eth0; ip address add 192.168.77.9/24 dev eth0')
      expect(await a.pings(b.mesh)).toBe(false)
      a.apply([b.peer(['192.168.77.9:51871'])])
      await reaches(a, b.mesh)
    })

    it('connect to a peer’s second endpoint if the peer’s first endpoint does not respond', async ({
      lab,
    }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      start(a, [b.peer([UNUSED_ENDPOINT, `${b.lan}:51871`])])
      // `b` has no endpoint for `a`, so `a` must initiate the handshake.
      start(b, [a.peer([])])
      await direct(a)
      await reaches(a, b.mesh)
    })

    it('connect to valid peers even if another peer has an invalid key or endpoint', async ({ lab }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      const bad = { ...b.peer(), id: nodeId('bad'), wireguardKey: new Uint8Array(31) }
      const strange = {
        ...fakePeer(7),
        endpoints: ['example.test:1', '127.0.0.1:9', '10.86.0.3:51871', '\n'],
      }
      start(a, [bad, b.peer(), strange])
      start(b, [a.peer()])
      await vi.waitFor(
        () => expect(pathsOf(a)).toEqual({ bad: 'none', 'node-2': 'direct', fake7: 'none' }),
        WAIT,
      )
      expect(a.events()).toContain('mesh.peer.refused')
      expect(await a.exec(`wg show ${a.interfaceName} endpoints`)).toMatch(/\(none\)/)
    })
  })

  describe('a daemon that is killed', () => {
    it('leaves the mesh interface working, and the next daemon reuses that interface', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      const process = a.userspace()
      await a.kill()
      await reaches(b, a.mesh)
      start(a, [b.peer()])
      await direct(a)
      expect(a.events()).toContain('mesh.interface.adopted')
      expect(a.userspace()).toBe(process)
      await reaches(a, b.mesh)
    })
  })

  describe('a machine’s WireGuard interface', () => {
    it('is recreated if another program deletes it', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      await a.exec(`ip link delete ${a.interfaceName}`)
      await vi.waitFor(() => expect(a.events()).toContain('mesh.interface.lost'), WAIT)
      await reaches(a, b.mesh)
    })

    it('is deleted when the daemon stops, unless the daemon is asked to keep the interface', async ({
      lab,
    }) => {
      const [a, b] = await meshOf(lab, 2)
      await a.stop(true)
      await reaches(b, a.mesh)
      await b.stop(false)
      expect(await b.exec('ip -brief link')).not.toContain(b.interfaceName)
      expect(b.userspace()).toBeNull()
    })

    it('is deleted if vpn.mode changes to none, and all peers then count as reachable', async ({ lab }) => {
      const [a, b] = await meshOf(lab, 2)
      a.apply([b.peer()], { mode: 'none', address: a.lan })
      await vi.waitFor(
        async () => expect(await a.exec('ip -brief link')).not.toContain(a.interfaceName),
        WAIT,
      )
      const peers = [{ id: 'node-2', path: 'direct', rttMs: null }]
      expect(a.facts()).toEqual({ up: true, peers, problems: [] })
      await vi.waitFor(() => expect(a.userspace()).toBeNull(), WAIT)
    })

    it('does not replace a bridge that has the same name, and muster reports the name conflict', async ({
      lab,
    }) => {
      const a = lab.host(1)
      await a.exec(`ip link add ${a.interfaceName} type bridge`)
      start(a, [])
      await problem(a, 'mesh.name-taken')
      await a.stop(false)
      expect(await a.exec('ip -brief link')).toContain(a.interfaceName)
    })
  })

  describe('interface setup', () => {
    it('reports mesh.port-taken while the WireGuard port is already in use', async ({ lab }) => {
      const a = lab.host(1)
      const release = await takePort(a)
      start(a, [])
      expect((await problem(a, 'mesh.port-taken')).message).toContain('51871')
      release()
      await vi.waitFor(() => expect(a.facts()).toEqual({ up: true, peers: [], problems: [] }), WAIT)
      expect((await a.exec(`wg show ${a.interfaceName} listen-port`)).trim()).toBe('51871')
    })
  })

  describe('the `wg` and `ip` commands that muster uses', () => {
    it('include no `wg set` call if only the name of a peer or of the network changes', async ({
      lab,
      toolsOf,
    }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      const tools = toolsOf(['ip', 'wg', 'wireguard-go'])
      start(a, [b.peer()], { path: tools.path })
      start(b, [a.peer()])
      await direct(a)
      const before = countWgSets(tools)
      a.apply([{ ...b.peer(), name: 'renamed' }])
      a.apply([b.peer()], { network: 'renamed' })
      await reaches(a, b.mesh)
      expect(countWgSets(tools)).toBe(before)
    })

    it('never get the private key in arguments or environment, and the key is never logged', async ({
      lab,
      toolsOf,
    }) => {
      const [a, b] = [lab.host(1), lab.host(2)]
      const tools = toolsOf(['ip', 'wg', 'wireguard-go'])
      start(a, [b.peer()], { path: tools.path })
      start(b, [a.peer()])
      await direct(a)
      const secret = a.privateKeyText
      expect(await a.exec(`wg show ${a.interfaceName} private-key`)).toContain(secret)
      expect(tools.runs().join('\n')).toContain('private-key')
      expect(tools.runs().join('\n')).not.toContain(secret)
      expect(a.output()).not.toContain(secret)
      for (const pid of readdirSync('/proc').filter((entry) => /^\d+$/.test(entry))) {
        for (const file of ['cmdline', 'environ'])
          expect(readTextOrNull(`/proc/${pid}/${file}`) ?? '').not.toContain(secret)
      }
      const left = (): string[] => readdirSync('/run').filter((name) => name.startsWith('.muster'))
      await vi.waitFor(() => expect(left()).toEqual([]), WAIT)
    })
  })
})
