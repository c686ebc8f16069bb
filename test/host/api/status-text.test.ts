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

it.for<[string, string, StatusNode]>([
  ['a directly connected peer', 'direct', node('direct')],
  ['a direct peer with a known latency', 'direct, 2 ms', { ...node('direct'), rttMs: 2 }],
  ['a peer without a connection', '', node('none')],
  ['the local machine', '', node('self')],
  ['an unreachable peer', '', node('direct', undefined, false)],
  ['a peer tunnelled over TCP', 'over TCP', node('relayed', { via: null, rttMs: null, obstacle: null })],
  [
    'a peer tunnelled over TCP because a firewall blocks UDP',
    'over TCP, 12 ms, UDP blocked',
    relayed({ via: null, rttMs: 12, obstacle: 'blocked' }),
  ],
  [
    'a peer relayed due to NAT',
    'via rack-3, 34 ms, symmetric NAT',
    relayed({ via: 'rack-3', rttMs: 34, obstacle: 'symmetric-nat' }),
  ],
  ['a UDP relay', 'via rack-3, 34 ms', relayed({ via: 'rack-3', udp: true, rttMs: 34, obstacle: null })],
  [
    'a peer relayed over TCP',
    'via rack-3, over TCP, 34 ms',
    relayed({ via: 'rack-3', udp: false, rttMs: 34, obstacle: null }),
  ],
  // A daemon that reports no details about the relay.
  ['a peer whose relay is unknown', 'relayed', node('relayed')],
])('for %s, `muster status` shows the network path as "%s"', ([_, words, shown]) => {
  expect(pathText(shown)).toBe(words)
})
