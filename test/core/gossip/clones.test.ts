import { describe, expect, test } from 'vitest'
import { isRecalling } from '../../../src/core/consensus/recall.ts'
import { type Actor, type Cast, followersOf, formed } from '../harness.ts'

const at = (host: string) => ({
  kind: 'addresses' as const,
  addresses: [`/ip4/${host}/tcp/7946`],
  endpoints: [],
  lanAddress: host,
})

/** Restarts a server at this address. Its peers last saw it at 10.0.0.1. */
async function startedAt(host: string): Promise<{ stage: Cast; server: Actor }> {
  const stage = await formed({ count: 3 })
  const [server] = followersOf(stage)
  if (server === undefined) throw new Error('nobody follows')
  stage.tell(server, at('10.0.0.1'))
  stage.pass(1_000)
  stage.switchOff(server)
  stage.pass(1_000)
  stage.drop = () => true
  stage.switchOn(server)
  stage.tell(server, at(host))
  for (const other of stage.actors)
    if (other !== server) stage.tell(server, { kind: 'disconnected', peer: other.id })
  stage.drop = () => false
  server.effects.length = 0
  for (const other of stage.actors)
    if (other !== server) stage.tell(server, { kind: 'connected', peer: other.id })
  return { stage, server }
}

describe('clone detection when a server starts', () => {
  test('dials the previous address if the address changed, and blocks the server if a clone responds', async () => {
    const { stage, server } = await startedAt('10.0.0.2')
    stage.pass(1_500)
    expect(isRecalling(server.state)).toBe(true)
    expect(server.effects).toContainEqual({
      kind: 'dial',
      peer: server.id,
      addresses: ['/ip4/10.0.0.1/tcp/7946'],
    })
    stage.tell(server, { kind: 'clone', address: '10.0.0.1' })
    stage.pass(20_000)
    expect(server.state.blocked?.code).toBe('node.cloned')
    expect(server.state.replication.role).toBe('idle')
  })

  test('ends within seconds if nothing responds at the previous address', async () => {
    const { stage, server } = await startedAt('10.0.0.2')
    stage.pass(5_000)
    expect(isRecalling(server.state)).toBe(false)
  })

  test('causes no delay after a cluster-wide power cut, even if every address changed', async () => {
    const stage = await formed({ count: 3 })
    const move = (net: number) => {
      for (const [i, actor] of stage.actors.entries()) stage.tell(actor, at(`10.0.${net}.${i}`))
    }
    move(0)
    for (const actor of stage.actors) stage.switchOff(actor)
    for (const actor of stage.actors) stage.switchOn(actor)
    move(1)
    stage.pass(1_100)
    expect(stage.actors.filter(({ state }) => isRecalling(state))).toEqual([])
  })

  test('causes no delay in a single-node cluster', async () => {
    const stage = await formed({ count: 1 })
    const server = stage.actor(0)
    stage.tell(server, at('10.0.0.1'))
    stage.switchOff(server)
    stage.switchOn(server)
    expect(isRecalling(server.state)).toBe(false)
  })

  test('causes no delay if the address is unchanged', async () => {
    const { stage, server } = await startedAt('10.0.0.1')
    stage.pass(1_100)
    expect(isRecalling(server.state)).toBe(false)
  })
})

test('`adopt` does not unblock a copied disk while the original machine still responds', async () => {
  const stage = await formed({ count: 3 })
  const { state } = stage.actor(0)
  state.blocked = { code: 'state.other-machine', message: '', hint: '' }
  stage.tell(stage.actor(0), { kind: 'clone', address: '10.0.0.1' })
  stage.tell(stage.actor(0), { kind: 'adopt' })
  expect(state.blocked.code).toBe('node.cloned')
})
