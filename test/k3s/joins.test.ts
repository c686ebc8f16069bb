import { afterAll, beforeAll, describe, expect } from 'vitest'
import { DistributionNode, planOf } from './distribution-node.ts'
import { createMachines, type K3sMachines } from './machines.ts'
import { itNeeds } from './tested-program.ts'

describe('on a machine that is joining a k3s cluster as a server, muster', () => {
  let machines: K3sMachines
  let first: DistributionNode
  let joiner: DistributionNode

  beforeAll(async () => {
    machines = await createMachines('k3s-joins', 2)
    first = new DistributionNode(machines.at(1))
    joiner = new DistributionNode(machines.at(2))
    first.start().apply('initialise')
    await first.untilHealthy()
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds([], 'does not start k3s while none of the existing servers responds', async () => {
    const order = planOf(first, joiner, [first])
    await first.stop()
    joiner.start().apply('join', order)
    expect(await joiner.untilProblem('k3s.server-unreachable')).toContain(first.self.address)
    expect(joiner.events).not.toContain('datastore.started')
  })

  itNeeds(
    ['fake'],
    'promotes the machine from etcd learner to voter if k3s leaves the machine a learner',
    async () => {
      await first.machine.injectFailures({ promotes: false })
      const taken = { do: 'exit', times: 1, words: 'listen tcp 0.0.0.0:6443: bind: address already in use' }
      await joiner.machine.injectFailures({ stages: { listening: taken, 'etcd-started': { do: 'hang' } } })
      first.start().apply('run', planOf(first, first, [first]))
      await joiner.untilProblem('k3s.port-taken')
      const { problems } = await joiner.until('a voter', ({ voter }) => voter)
      expect(problems).toEqual([])
      expect(joiner.events).toContain('datastore.promoted')
    },
  )
})
