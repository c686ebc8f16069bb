import { promisify } from 'node:util'
import { expect, it, vi } from 'vitest'
import { sharedLookup } from '../../../../src/host/api/remote/shared-lookup.ts'

const at = (address: string) => [{ address, family: 4 }]

it('concurrent DNS lookups of one name share a query, and a later lookup queries again', async () => {
  const resolve = vi.fn().mockRejectedValueOnce(new Error('EAI_AGAIN')).mockResolvedValue(at('192.0.2.1'))
  const lookup = promisify(sharedLookup(resolve))
  await Promise.all([1, 2, 3].map(() => expect(lookup('node-1', {})).rejects.toThrow('EAI_AGAIN')))
  expect(await lookup('node-1', {})).toEqual(at('192.0.2.1'))
})

it('a repeated DNS lookup returns a host’s new address after a change, and returns the last known address if the resolver hangs', async () => {
  const answers = [at('192.0.2.1'), at('192.0.2.2')]
  const lookup = promisify(sharedLookup(async () => answers.shift() ?? new Promise(() => undefined)))
  for (const address of ['192.0.2.1', '192.0.2.2', '192.0.2.2'])
    expect(await lookup('node-3', {})).toEqual(at(address))
})
