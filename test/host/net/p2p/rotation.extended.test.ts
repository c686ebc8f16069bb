import { afterEach, describe, expect, it, vi } from 'vitest'
import { bytes, makePeers, pskOf, text } from './peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const [OLD, NEW] = [1, 2]
const SOON = { timeout: 120_000, interval: 20 }

describe('after a rotation of the network token, the p2p network', () => {
  it('admits peers with the new token, and rejects non-members with the old token', async () => {
    const known = new Set<string>()
    const a = await peers.start({ token: OLD, isMember: (peer) => known.has(peer) })
    await a.network.renew(pskOf(NEW), '_renewed._udp.local')
    const member = await peers.start({ token: OLD })
    known.add(member.id)
    const newcomer = await peers.start({ token: NEW, peers: [a.address] })
    await vi.waitFor(() => expect(a.network.connected()).toEqual([newcomer.id]), SOON)
    const nonMember = await peers.startRawPeer({ token: OLD })
    // The rejection can arrive after the connection has opened.
    const refused = await nonMember.connect(a).catch(() => null)
    await vi.waitFor(() => expect(refused?.status).not.toBe('open'), SOON)
    expect(a.network.connected()).toEqual([newcomer.id])
    member.network.dial(a.id, a.network.addresses().map(String))
    await vi.waitFor(() => expect(a.network.connected()).toContain(member.id), SOON)
    member.network.send(a.id, bytes('I slept'))
    await vi.waitFor(() => expect(a.received.map((each) => text(each.bytes))).toEqual(['I slept']), SOON)
  })

  it('falls back to the old token when dialling a member that has not received the new token', async () => {
    const outdated = await peers.start({ token: OLD })
    const a = await peers.start({ token: OLD })
    await a.network.renew(pskOf(NEW), '_renewed._udp.local')
    a.network.dial(outdated.id, outdated.network.addresses().map(String))
    await vi.waitFor(() => expect(outdated.network.connected()).toEqual([a.id]), SOON)
    outdated.network.send(a.id, bytes('here'))
    await vi.waitFor(() => expect(a.received.map((each) => text(each.bytes))).toEqual(['here']), SOON)
  })

  it('keeps existing connections to members open, and closes connections to non-members', async () => {
    const known = new Set<string>()
    const a = await peers.start({ token: OLD, isMember: (peer) => known.has(peer) })
    const member = await peers.start({ token: OLD, peers: [a.address] })
    const waiting = await peers.start({ token: OLD, peers: [a.address] })
    known.add(member.id)
    await vi.waitFor(() => expect(a.network.connected().sort()).toEqual([member.id, waiting.id].sort()), SOON)
    for (const each of [a, member]) await each.network.renew(pskOf(NEW), '_renewed._udp.local')
    await vi.waitFor(() => expect(a.network.connected()).toEqual([member.id]), SOON)
    member.network.send(a.id, bytes('still'))
    await vi.waitFor(() => expect(a.received).toHaveLength(1), SOON)
  })

  it('accepts only members on a machine that knows of the rotation but has not received the new token', async () => {
    const known = new Set<string>()
    const a = await peers.start({ token: OLD, isOutdated: true, isMember: (peer) => known.has(peer) })
    const nonMember = await peers.startRawPeer({ token: OLD })
    const refused = await nonMember.connect(a).catch(() => null)
    await vi.waitFor(() => expect(refused?.status).not.toBe('open'), SOON)
    const member = await peers.start({ token: OLD })
    known.add(member.id)
    member.network.dial(a.id, a.network.addresses().map(String))
    await vi.waitFor(() => expect(a.network.connected()).toEqual([member.id]), SOON)
    known.delete(member.id)
    a.network.markTokenOutdated()
    await vi.waitFor(() => expect(a.network.connected()).toEqual([]), SOON)
  })

  it('still rejects non-members with the old token after a restart', async () => {
    const a = await peers.start({
      token: NEW,
      formerKeys: [{ psk: pskOf(OLD), mdnsTag: '_old._udp.local' }],
      isMember: () => false,
    })
    const nonMember = await peers.startRawPeer({ token: OLD })
    const refused = await nonMember.connect(a).catch(() => null)
    await vi.waitFor(() => expect(refused?.status).not.toBe('open'), SOON)
    const newcomer = await peers.start({ token: NEW, peers: [a.address] })
    await vi.waitFor(() => expect(a.network.connected()).toEqual([newcomer.id]), SOON)
  })
})
