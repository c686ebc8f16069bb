import { expect, it } from 'vitest'
import { initiationFor, isHandshakeInitiation } from '../../../src/tools/rendezvous-server/port-observer.ts'
import { INITIATION, initiationTo, RECEIVER } from '../../host/net/mesh/initiation.ts'

it('a real WireGuard handshake initiation matches only its recipient’s public key', () => {
  expect(isHandshakeInitiation(INITIATION)).toBe(true)
  expect(initiationFor(RECEIVER)(INITIATION)).toBe(true)
  const other = Buffer.from(RECEIVER).fill(1, 31)
  expect(initiationFor(other)(INITIATION)).toBe(false)
  expect(initiationFor(other)(initiationTo(other))).toBe(true)
})

it('a modified WireGuard handshake initiation does not match its recipient', () => {
  for (const at of [4, 60, 115, 116, 131]) {
    const changed = Buffer.from(INITIATION)
    changed[at] = (changed[at] ?? 0) ^ 1
    expect(initiationFor(RECEIVER)(changed), `byte ${at}`).toBe(false)
  }
})

it('a packet of another size or type is not a WireGuard handshake initiation', () => {
  const ofType = (type: number): Buffer => Buffer.concat([Buffer.of(type), INITIATION.subarray(1)])
  const others = [
    Buffer.alloc(0),
    INITIATION.subarray(0, 147),
    Buffer.concat([INITIATION, Buffer.alloc(1)]),
    ...[0, 2, 3, 4].map(ofType),
  ]
  expect(others.filter(isHandshakeInitiation)).toEqual([])
})
