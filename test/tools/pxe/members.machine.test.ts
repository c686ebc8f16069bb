import { expect, it, vi } from 'vitest'
import { parseToken } from '../../../src/core/base/token.ts'
import { decodeMessage, encodeMessage, messageSchema } from '../../../src/core/protocol.ts'
import { followMembers } from '../../../src/tools/pxe/members.ts'
import { TOKEN } from '../../config/config-files.ts'

const startNetwork = vi.hoisted(() => vi.fn())
vi.mock('../../../src/host/net/p2p/network.ts', () => ({ startNetwork }))

it('`image serve` asks for the cluster’s members again if its first request gets no answer', async () => {
  const sent: string[] = []
  startNetwork.mockResolvedValue({
    send: (_: string, bytes: Uint8Array) => sent.push(decodeMessage(bytes).kind),
  })
  await followMembers(parseToken(TOKEN), { onMuster: vi.fn(), onCluster: vi.fn() })
  const id = 'a'.repeat(64)
  const digest = {
    kind: 'digest',
    records: id.slice(0, 16),
    genesis: id,
    plan: { term: 1, index: 2 },
    era: null,
    pull: true,
  }
  for (let round = 0; round < 2; round++)
    startNetwork.mock.lastCall?.[0].onMessage('peer', encodeMessage(messageSchema.parse(digest)))
  expect(sent).toEqual(['plan.pull', 'plan.pull'])
})
