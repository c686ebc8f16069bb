import { afterEach, describe, expect, it, vi } from 'vitest'
import { makePeers, pskOf } from '../peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

const [OLD, NEW] = [1, 2]
const SOON = { timeout: 120_000, interval: 50 }

describe('a non-member that still uses the old network token after a rotation', () => {
  it.each(['dials', 'is dialled'])(
    'reports token.refused when it %s, and the member at the other end reports token.former-there',
    async (how) => {
      const former = [{ psk: pskOf(OLD), mdnsTag: '_old._udp.local' }]
      const member = await peers.start({ token: NEW, formerKeys: former, isMember: () => false })
      const late = await peers.start({ token: OLD, peers: how === 'dials' ? [member.address] : [] })
      if (how !== 'dials') member.network.dial(late.id, late.network.addresses().map(String))
      const codes = (peer: typeof late): string[] => peer.network.problems().map(({ code }) => code)
      await vi.waitFor(() => expect(codes(member)).toContain('token.former-there'), SOON)
      await vi.waitFor(() => expect(codes(late)).toContain('token.refused'), SOON)
    },
  )
})
