import { expect, it } from 'vitest'
import type { StatusNode, StatusRelay } from '../../../src/core/status/status.ts'
import { pathText } from '../../../src/host/api/status-text.ts'
import { node as readyNode } from './fixtures.ts'

const node = (path: StatusNode['path'], relay?: StatusRelay, alive = true): StatusNode =>
  readyNode(1, { alive, path, relay })

/** Daemons report the latency in both places. */
const relayed = (relay: StatusRelay): StatusNode => ({
  ...node('relayed', relay),
  rttMs: relay.rttMs ?? undefined,
})

it.for<[string, StatusNode]>([
  ['direct', node('direct')],
  ['direct, 2 ms', { ...node('direct'), rttMs: 2 }],
  ['', node('none')],
  ['', node('self')],
  ['', node('direct', undefined, false)],
  ['over TCP', node('relayed', { via: null, rttMs: null, obstacle: null })],
  ['over TCP, 12 ms, UDP blocked', relayed({ via: null, rttMs: 12, obstacle: 'blocked' })],
  ['via rack-3, 34 ms, symmetric NAT', relayed({ via: 'rack-3', rttMs: 34, obstacle: 'symmetric-nat' })],
  ['via rack-3, 34 ms', relayed({ via: 'rack-3', udp: true, rttMs: 34, obstacle: null })],
  ['via rack-3, over TCP, 34 ms', relayed({ via: 'rack-3', udp: false, rttMs: 34, obstacle: null })],
  // A daemon that reports no details about the relay.
  ['relayed', node('relayed')],
])(
  'the status table describes how a peer is reached (directly, through a relay, or blank if not at all), in this case as "%s"',
  ([words, shown]) => {
    expect(pathText(shown)).toBe(words)
  },
)
