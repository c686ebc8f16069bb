import { PassThrough } from 'node:stream'
import { expect, it } from 'vitest'
import { Narrator } from '../../lab/demo/narrator.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import type { StatusDocument, StatusNode, StatusProblem } from '../../src/core/status/status.ts'
import { node as readyNode, readyStatus } from '../host/api/fixtures.ts'

const node = (id: string, path: StatusNode['path'], address: string | null): StatusNode =>
  readyNode(0, { id, name: 'vm', address, stage: null, path })

const unresponsive: StatusProblem = {
  code: 'node.silent.vm',
  severity: 'warning',
  since: '2026-01-01T00:00:00Z',
  message: 'vm is silent',
  hint: 'look at it',
}

const status = (id: string, more: Partial<StatusDocument> = {}): StatusDocument => ({
  ...readyStatus(),
  self: { id, name: 'vm', stage: 'ready', address: '10.0.0.1', role: 'server' },
  cluster: { ...readyStatus().cluster, id: 'c'.repeat(64), expect: 2, leader: null },
  nodes: [node('id-one', 'self', '10.0.0.1'), node('id-two', 'direct', '10.0.0.2')],
  distribution: { kind: 'none', version: null, healthy: true, members: [] },
  ...more,
})

const one = { name: 'node-1', index: 1 } as LabHost
const two = { name: 'node-2', index: 2 } as LabHost

/** Returns the narrator's lines for these polls, which are one second apart. */
function narrate(...polls: readonly (readonly [LabHost, StatusDocument | null])[]): string[] {
  const stream = new PassThrough({ encoding: 'utf8' })
  const narrator = new Narrator(stream)
  const last = new Map<LabHost, StatusDocument | null>()
  for (const [i, [host, after]] of polls.entries()) {
    narrator.reportChange({ host, before: last.get(host) ?? null, after, atMs: i * 1_000 })
    last.set(host, after)
  }
  return String(stream.read() ?? '')
    .split('\n')
    .filter((line) => line !== '')
}

const initialPolls = [
  [two, status('id-two')],
  [one, status('id-one')],
] as const

it('the demo’s progress log prints no new line for a machine whose status has not changed', () => {
  const lines = narrate(...initialPolls, [one, status('id-one')])
  expect(lines).toHaveLength(2)
  expect(lines[1]).toBe(
    '   1.00 s  node-1    has started, finds node-2, joins cluster cccccccccccc, becomes server at 10.0.0.1,' +
      ' reaches the other, is ready',
  )
})

it('the demo’s progress log prints the start and end of a lasting problem, but omits a problem that appears in only one status poll', () => {
  const unhealthy = status('id-one', { problems: [unresponsive] })
  expect(narrate(...initialPolls, [one, unhealthy], [one, status('id-one')]).slice(2)).toEqual([])
  expect(
    narrate(
      ...initialPolls,
      [one, unhealthy],
      [one, unhealthy],
      [one, unhealthy],
      [one, unhealthy],
      [one, status('id-one')],
    ).slice(2),
  ).toEqual([
    '   5.00 s  node-1    node.silent.vm: node-2 is silent',
    '   6.00 s  cluster   node.silent.vm is over',
  ])
})

it('the demo’s progress log prints one "waits for" line, not one per machine, if several machines wait for the same condition', () => {
  const waits = (id: string) => status(id, { waitingFor: ['a third machine (since yesterday)'] })
  const polls = Array.from(
    { length: 5 },
    () =>
      [
        [two, waits('id-two')],
        [one, waits('id-one')],
      ] as const,
  ).flat()
  expect(narrate(...polls).filter((line) => line.includes('waits'))).toEqual([
    '   4.00 s  cluster   waits for a third machine',
  ])
})

it('the demo’s progress log prints "answers again" and the changed status fields when an unreachable machine returns', () => {
  const moved = status('id-one', { self: { ...status('id-one').self, stage: 'meshing' } })
  expect(narrate(...initialPolls, [one, null], [one, moved]).slice(2)).toEqual([
    '   2.00 s  node-1    does not answer',
    '   3.00 s  node-1    answers again, connects to the others',
  ])
})
