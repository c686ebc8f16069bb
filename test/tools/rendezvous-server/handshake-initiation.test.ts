import { expect, it } from 'vitest'
import {
  initiationMatcher,
  isHandshakeInitiation,
} from '../../../src/tools/rendezvous-server/port-observer.ts'
import { INITIATION, initiationTo, RECEIVER } from '../../host/net/mesh/initiation.ts'

it('the rendezvous matches a WireGuard handshake initiation packet to the recipient’s public key and to no other key', () => {
  expect(isHandshakeInitiation(INITIATION)).toBe(true)
  expect(initiationMatcher(RECEIVER)(INITIATION)).toBe(true)
  const other = Buffer.from(RECEIVER).fill(1, 31)
  expect(initiationMatcher(other)(INITIATION)).toBe(false)
  expect(initiationMatcher(other)(initiationTo(other))).toBe(true)
})

it('the rendezvous does not match a WireGuard handshake initiation packet to the recipient’s public key if a bit is flipped', () => {
  for (const at of [4, 60, 115, 116, 131]) {
    const changed = Buffer.from(INITIATION)
    changed[at] = (changed[at] ?? 0) ^ 1
    expect(initiationMatcher(RECEIVER)(changed), `byte ${at}`).toBe(false)
  }
})

it('the rendezvous does not treat a packet with the wrong length or message type as a WireGuard handshake initiation', () => {
  const ofType = (type: number): Buffer => Buffer.concat([Buffer.of(type), INITIATION.subarray(1)])
  const others = [
    Buffer.alloc(0),
    INITIATION.subarray(0, 147),
    Buffer.concat([INITIATION, Buffer.alloc(1)]),
    ...[0, 2, 3, 4].map(ofType),
  ]
  expect(others.filter(isHandshakeInitiation)).toEqual([])
})
