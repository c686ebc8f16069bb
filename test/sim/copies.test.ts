import { beforeEach, describe, expect, test } from 'vitest'
import { term } from '../../src/core/base/ids.ts'
import type { Message } from '../../src/core/protocol.ts'
import { type Actor, createWorld, formed, genesisIn } from '../core/harness.ts'
import {
  clearViolations,
  diskOf,
  expectViolation,
  machineOf,
  machines,
  oracles,
  recordSend,
  recordWrite,
  resetOracles,
  setTime,
  violations,
} from './oracle-harness.ts'

beforeEach(resetOracles)

describe('when a simulation copies a machine’s disk, the safety checker', () => {
  test('tolerates a double vote in one Raft term if the voter was restored from the disk copy', async () => {
    const cluster = await formed({ count: 3 })
    const [a, b, c] = [cluster.actor(0), cluster.actor(1), cluster.actor(2)]
    const vote: Message = {
      kind: 'poll.answer',
      pre: false,
      era: genesisIn(a).id,
      term: term(7),
      granted: true,
      signature: new Uint8Array(16),
    }
    const diskWithVote = (to: Actor) => ({
      ...diskOf(a),
      voting: { term: term(7), vote: to.id, accepted: null },
    })
    recordWrite(a, diskWithVote(b))
    recordSend(a, b, vote, diskWithVote(b))
    oracles.copied(a.id, 'restored', diskOf(a))
    expect(oracles.copies.exemption()).toBeNull()
    clearViolations()
    recordSend(a, c, vote, diskWithVote(c))
    expect(violations).toEqual([])
    expect(oracles.copies.exemption()).toContain('equivocated')
  })

  test('still reports violations by a machine whose disk was not copied', async () => {
    const cluster = await formed({ count: 3 })
    const [a, b] = [cluster.actor(0), cluster.actor(1)]
    oracles.copied(b.id, 'restored', diskOf(b))
    const { voting } = diskOf(a)
    recordWrite(a, { voting: { ...voting, term: term(8), vote: a.id } })
    recordWrite(a, { voting: { ...voting, term: term(7), vote: a.id } })
    expectViolation(2, 'went back from term 8 to 7')
  })

  test('reports a violation if a server with an outdated disk copy still votes 30 s after a peer stored a newer plan signed by that server', async () => {
    const cluster = await formed({ count: 3 })
    const [a, b] = [cluster.actor(0), cluster.actor(1)]
    const { certified } = diskOf(a)
    if (certified === null) throw new Error('it has no plan')
    const own = { node: a.id, signature: new Uint8Array(16) }
    const newer = { ...certified, index: certified.index + 1, signatures: [own] }
    recordWrite(a, { certified: newer })
    oracles.copied(a.id, 'restored', diskOf(a))
    setTime(100_000)
    recordWrite(b, { certified: newer })
    machines.push(machineOf(a), { ...machineOf(b), index: 1 })
    const vote: Message = {
      kind: 'poll.answer',
      pre: false,
      era: genesisIn(a).id,
      term: term(7),
      granted: true,
      signature: own.signature,
    }
    const reportsStaleDisk = (): boolean =>
      violations.some(({ message }) => message.includes('its disk is stale'))
    recordSend(a, b, vote, diskOf(a))
    expect(reportsStaleDisk()).toBe(false)
    setTime(130_000)
    recordSend(a, b, vote, diskOf(a))
    expect(reportsStaleDisk()).toBe(true)
  })

  test('keeps checking a cloned single-server cluster until the server and its clone store conflicting plans', async () => {
    const cluster = await formed({ count: 1 })
    const a = cluster.actor(0)
    const { certified } = diskOf(a)
    if (certified === null) throw new Error('it has no plan')
    const { plan, index } = certified
    const withEntry = (cause: string, position: number) => {
      const line = { index: position, term: certified.term, cause, node: a.id, at: 0, by: null }
      return { ...certified, index: position, plan: { ...plan, history: [...plan.history, line] } }
    }
    recordWrite(a, {})
    oracles.copied(a.id, 'cloned', diskOf(a))
    recordWrite(a, { certified: withEntry('admitted', index + 1) })
    recordWrite(a, { certified })
    recordWrite(a, { certified: withEntry('admitted', index + 1) })
    expect(oracles.copies.exemption()).toBeNull()
    // One write contains two entries, so the intermediate state is on no disk.
    recordWrite(a, { certified: withEntry('removed', index + 2) })
    expect(oracles.copies.exemption()).toContain('equivocated')
  })

  test('counts the machine as two bootstrap participants if the machine is reset to a copy from before bootstrap', async () => {
    const cluster = await createWorld({ count: 4, expect: 9 })
    for (const actor of cluster.actors) {
      recordWrite(actor, { founding: { term: term(1), candidate: cluster.actor(0).id, accepted: null } })
    }
    expect(oracles.bootstrap.exemption()).toBeNull()
    oracles.copied(cluster.actor(1).id, 'restored', null)
    expect(oracles.bootstrap.exemption()).toContain('1 more machines promised')
  })
})

describe('the simulator’s check of network traffic', () => {
  test('reports a node that exceeds the message rate', async () => {
    const cluster = await createWorld({ count: 2, expect: 9 })
    const a = machineOf(cluster.actor(0))
    for (let i = 0; i < 500; i++) oracles.bounds.sent(a)
    setTime(10_000)
    for (let i = 0; i < 500; i++) oracles.bounds.sent(a)
    expect(violations).toEqual([])
    oracles.bounds.sent(a)
    expectViolation(11, 'more than 500 messages per peer in 10 s')
  })

  test('reports a node that sends a message larger than 16 KiB, or exceeds the limit on total bytes', async () => {
    const cluster = await createWorld({ count: 2, expect: 9 })
    const a = machineOf(cluster.actor(0))
    oracles.bounds.recordTraffic(a, 16 * 1024)
    expect(violations).toEqual([])
    oracles.bounds.recordTraffic(a, 16 * 1024 + 1)
    expectViolation(11, 'a message of 16385 bytes')
    clearViolations()
    for (let i = 0; i < 10; i++) oracles.bounds.recordTraffic(a, 10_000)
    expectViolation(11, 'more than 100000 bytes')
  })
})
