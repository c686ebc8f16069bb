import { expect, it } from 'vitest'
import { previewConfigChanges } from '../../src/cli/rollout/config-changes.ts'
import type { DaemonClient } from '../../src/host/api/client.ts'

it('the CLI queries the machines in parallel to find out how an upgrade would change their cloud-configs', async () => {
  const nodes = [...'abcdefg'].map((name) => ({ id: name, name, role: 'agent', alive: name !== 'c' }))
  const lastAsked = Promise.withResolvers<void>()
  const client = {
    status: async () => ({ nodes }),
    async machineFile({ node }: { node: string }) {
      if (node === 'a') await lastAsked.promise
      if (node === 'b') throw new Error('it is too old')
      if (node === 'g') lastAsked.resolve()
      return []
    },
  }
  expect(await previewConfigChanges([], client as unknown as DaemonClient)).toMatchObject([
    { machines: [...'adefg'], isKnown: true },
    { machines: [...'bc'], isKnown: false },
  ])
})
