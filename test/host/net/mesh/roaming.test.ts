import { expect, it } from 'vitest'
import { Roaming } from '../../../../src/host/net/mesh/roaming.ts'

it('peers get a roaming packet only when the local address changes or a connection breaks', () => {
  let address = '192.168.1.10'
  let connected = ['a', 'b']
  let moves = 0
  const whereabouts = new Roaming(() => moves++)
  let now = 0
  const isDue = (): boolean => {
    now += 1_000
    return whereabouts.isDue(address, connected, now)
  }
  /** Returns the seconds, out of the next twenty, in which peers get a packet. */
  const told = (): number[] => Array.from({ length: 20 }, (_, i) => i + 1).filter(isDue)
  expect(told()).toEqual([])
  address = '192.168.7.10'
  expect(told()).toEqual([1])
  connected = ['b']
  expect(told()).toEqual([1])
  connected = ['b', 'c']
  expect(told()).toEqual([])
  address = '192.168.1.10'
  expect(isDue()).toBe(true)
  connected = []
  expect(told()).toEqual([3])
  expect(moves).toBe(2)
})
