import { expect, it } from 'vitest'
import type { StatusNode, StatusRelay } from '../../../src/core/status/status.ts'
import { pathText } from '../../../src/host/api/status-text.ts'
import { node as readyNode } from './fixtures.ts'

const node = (path: StatusNode['path'], relay?: StatusRelay, alive = true): StatusNode =>
  readyNode(1, { alive, path, relay })

/** Builds a relayed peer. A daemon reports the latency both in `rttMs` and in `relay.rttMs`. */
const relayed = (relay: StatusRelay): StatusNode => ({
  ...node('relayed', relay),
  rttMs: relay.rttMs ?? undefined,
})

it.for<[string, string, StatusNode]>([
  ['shows "direct" for a directly connected peer', 'direct', node('direct')],
  ['includes the latency of a direct connection', 'direct, 2 ms', { ...node('direct'), rttMs: 2 }],
  ['is blank for a peer without a connection', '', node('none')],
  ['is blank for the local machine', '', node('self')],
  ['is blank for an unreachable peer', '', node('direct', undefined, false)],
  ['indicates a TCP tunnel', 'over TCP', node('relayed', { via: null, rttMs: null, obstacle: null })],
  [
    'says "UDP blocked" if a firewall forces the connection through a TCP tunnel',
    'over TCP, 12 ms, UDP blocked',
    relayed({ via: null, rttMs: 12, obstacle: 'blocked' }),
  ],
  [
    'says "symmetric NAT" if that is why the connection needs a relay',
    'via rack-3, 34 ms, symmetric NAT',
    relayed({ via: 'rack-3', rttMs: 34, obstacle: 'symmetric-nat' }),
  ],
  [
    'names the relaying machine if the connection is relayed over UDP',
    'via rack-3, 34 ms',
    relayed({ via: 'rack-3', udp: true, rttMs: 34, obstacle: null }),
  ],
  [
    'names the relay and says "over TCP" for a peer that is relayed over TCP',
    'via rack-3, over TCP, 34 ms',
    relayed({ via: 'rack-3', udp: false, rttMs: 34, obstacle: null }),
  ],
  ['shows only "relayed" if the daemon does not name the relay', 'relayed', node('relayed')],
])('the network path that `muster status` prints for a machine %s', ([_, words, shown]) => {
  expect(pathText(shown)).toBe(words)
})
