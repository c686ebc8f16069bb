import { describe, expect, test } from 'vitest'
import { buildMeshSpec, meshNames, meshSpecText } from '../../src/core/mesh-spec.ts'
import type { MeshSpec } from '../../src/core/plan/specs.ts'
import { defined } from '../defined.ts'
import { formed } from './harness.ts'

async function order(): Promise<MeshSpec> {
  const world = await formed({ count: 3 })
  return defined(buildMeshSpec(world.actor(0).state))
}

test('a member updates its mesh configuration when a peer’s daemon restarts', async () => {
  const world = await formed({ count: 3 })
  const [a, b] = [world.actor(0), world.actor(1)]
  const sessionOfB = () => buildMeshSpec(a.state)?.peers.find(({ id }) => id === b.id)?.session
  const before = a.state.lastSpecs.mesh
  expect(sessionOfB()).toBe(b.state.session)
  world.restart(b)
  world.until(() => a.state.lastSpecs.mesh !== before)
  expect(sessionOfB()).toBe(b.state.session)
})

describe('mesh DNS names', () => {
  test('have the form <node>.<network>.muster and exist for every member, including the local node', async () => {
    const { peers, network, name, address, ...rest } = await order()
    const all = [{ name, address }, ...peers]
    const names = meshNames({ peers, network, name, address, ...rest })
    expect(names).toHaveLength(3)
    for (const member of all)
      expect(names).toContainEqual({ name: `${member.name}.${network}.muster`, address: member.address })
  })

  test('are not provided if the mesh is disabled, or on a node that has left the cluster', async () => {
    const made = await order()
    expect(meshNames({ ...made, mode: 'none' })).toEqual([])
    expect(meshNames({ ...made, name: null, peers: [] })).toEqual([])
  })

  test('are updated when a peer is renamed', async () => {
    const made = await order()
    const peers = made.peers.map((peer) => ({ ...peer, name: `${peer.name}-2` }))
    expect(meshSpecText({ ...made, peers })).not.toBe(meshSpecText(made))
  })
})
