import { expect, it } from 'vitest'
import {
  type NeighbourReport,
  readReport,
} from '../../../../src/host/observe/preflight/neighbour-protocol.ts'

const REPORT: NeighbourReport = { name: 'rack-2', now: 1, idlePort: null, lost: ['udp'], problems: [] }
async function* pieces(text: string, size = 7) {
  for (let at = 0; at < text.length; at += size) yield Buffer.from(text.slice(at, at + size))
}

it('a peer’s preflight report is parsed correctly even if it arrives in several chunks and has unknown fields', async () => {
  expect(await readReport(pieces(JSON.stringify({ ...REPORT, more: true })))).toEqual(REPORT)
})

it.for([
  ['exceeds the size limit', 'x'.repeat(17_000)],
  ['is invalid JSON', '{"name": "rack-2"'],
  ['has an invalid machine name', JSON.stringify({ ...REPORT, name: 'rack\u001b[2J' })],
  ['lists too many problems', JSON.stringify({ ...REPORT, problems: Array(9).fill({}) })],
] as const)('a peer’s preflight report is rejected if it %s', async ([, text]) => {
  await expect(readReport(pieces(text, 4_096))).rejects.toThrow()
})
