import { expect, it } from 'vitest'
import { Roaming } from '../../../../src/host/net/mesh/roaming.ts'

it('a machine sends its WireGuard peers a packet to refresh its endpoint only if its IP address changes or a peer disconnects', () => {
  let address = '192.168.1.10'
  let connected = ['a', 'b']
  let moves = 0
  const roaming = new Roaming(() => moves++)
  let now = 0
  const isDue = (): boolean => {
    now += 1_000
    return roaming.isKeepaliveDue(address, connected, now)
  }
  /** Returns the seconds, out of the next twenty, in which peers get a packet. */
  const dueSeconds = (): number[] => Array.from({ length: 20 }, (_, i) => i + 1).filter(isDue)
  expect(dueSeconds()).toEqual([])
  address = '192.168.7.10'
  expect(dueSeconds()).toEqual([1])
  connected = ['b']
  expect(dueSeconds()).toEqual([1])
  connected = ['b', 'c']
  expect(dueSeconds()).toEqual([])
  address = '192.168.1.10'
  expect(isDue()).toBe(true)
  connected = []
  expect(dueSeconds()).toEqual([3])
  expect(moves).toBe(2)
})
