import { afterEach, expect, it, vi } from 'vitest'
import {
  limitConnections,
  NON_MEMBER_CONNECTIONS_MAX,
} from '../../../../../src/host/net/p2p/connections/connection-limit.ts'

afterEach(() => vi.useRealTimers())

it('the libp2p connection limit equals the current number of members plus a fixed allowance for non-members', () => {
  vi.useFakeTimers()
  let limit = NON_MEMBER_CONNECTIONS_MAX
  let members = 3
  const end = limitConnections(
    { getMaxConnections: () => limit, setMaxConnections: (wanted) => (limit = wanted) },
    () => members,
  )
  members = 1_000
  vi.advanceTimersByTime(10_000)
  expect(limit).toBe(1_000 + NON_MEMBER_CONNECTIONS_MAX)
  members = 3
  vi.advanceTimersByTime(10_000)
  expect(limit).toBe(3 + NON_MEMBER_CONNECTIONS_MAX)
  end()
})
