import { describe, expect, test } from 'vitest'
import { isCheckingForStaleDisk } from '../../../src/core/consensus/stale-disk-check.ts'
import { type Actor, followersOf, formed, type TestWorld } from '../harness.ts'

const addressEvent = (host: string) => ({
  kind: 'addresses' as const,
  addresses: [`/ip4/${host}/tcp/7946`],
  endpoints: [],
  lanAddress: host,
})

/** Restarts a server at this address. Its peers last saw it at 10.0.0.1. */
async function startedAt(host: string): Promise<{ world: TestWorld; server: Actor }> {
  const world = await formed({ count: 3 })
  const [server] = followersOf(world)
  if (server === undefined) throw new Error('nobody follows')
  world.dispatch(server, addressEvent('10.0.0.1'))
  world.pass(1_000)
  world.switchOff(server)
  world.pass(1_000)
  world.drop = () => true
  world.switchOn(server)
  world.dispatch(server, addressEvent(host))
  for (const other of world.actors)
    if (other !== server) world.dispatch(server, { kind: 'disconnected', peer: other.id })
  world.drop = () => false
  server.effects.length = 0
  for (const other of world.actors)
    if (other !== server) world.dispatch(server, { kind: 'connected', peer: other.id })
  return { world, server }
}

describe('a server’s startup check for a clone of itself', () => {
  test('blocks the server with node.cloned if a clone responds at the server’s previous IP address', async () => {
    const { world, server } = await startedAt('10.0.0.2')
    world.pass(1_500)
    expect(isCheckingForStaleDisk(server.state)).toBe(true)
    expect(server.effects).toContainEqual({
      kind: 'dial',
      peer: server.id,
      addresses: ['/ip4/10.0.0.1/tcp/7946'],
    })
    world.dispatch(server, { kind: 'clone', address: '10.0.0.1' })
    world.pass(20_000)
    expect(server.state.blocked?.code).toBe('node.cloned')
    expect(server.state.replication.role).toBe('idle')
  })

  test('ends within seconds if nothing responds at the server’s previous IP address', async () => {
    const { world, server } = await startedAt('10.0.0.2')
    world.pass(5_000)
    expect(isCheckingForStaleDisk(server.state)).toBe(false)
  })

  test('does not delay startup after a cluster-wide power cut, even if every IP address has changed', async () => {
    const world = await formed({ count: 3 })
    const move = (net: number) => {
      for (const [i, actor] of world.actors.entries()) world.dispatch(actor, addressEvent(`10.0.${net}.${i}`))
    }
    move(0)
    for (const actor of world.actors) world.switchOff(actor)
    for (const actor of world.actors) world.switchOn(actor)
    move(1)
    world.pass(1_100)
    expect(world.actors.filter(({ state }) => isCheckingForStaleDisk(state))).toEqual([])
  })

  test('does not delay startup in a single-node cluster', async () => {
    const world = await formed({ count: 1 })
    const server = world.actor(0)
    world.dispatch(server, addressEvent('10.0.0.1'))
    world.switchOff(server)
    world.switchOn(server)
    expect(isCheckingForStaleDisk(server.state)).toBe(false)
  })

  test('does not delay startup if the server’s IP address is unchanged', async () => {
    const { world, server } = await startedAt('10.0.0.1')
    world.pass(1_100)
    expect(isCheckingForStaleDisk(server.state)).toBe(false)
  })
})

test('`muster adopt` does not unblock a machine with a copied disk while the original machine still responds', async () => {
  const world = await formed({ count: 3 })
  const { state } = world.actor(0)
  state.blocked = { code: 'state.other-machine', message: '', hint: '' }
  world.dispatch(world.actor(0), { kind: 'clone', address: '10.0.0.1' })
  world.dispatch(world.actor(0), { kind: 'adopt' })
  expect(state.blocked.code).toBe('node.cloned')
})
