import { promisify } from 'node:util'
import { expect, it, vi } from 'vitest'
import { sharedLookup } from '../../../../src/host/api/remote/shared-lookup.ts'

const at = (address: string) => [{ address, family: 4 }]

it('asks once for a name that three requests wait for, and again afterwards', async () => {
  const resolve = vi.fn().mockRejectedValueOnce(new Error('EAI_AGAIN')).mockResolvedValue(at('192.0.2.1'))
  const lookup = promisify(sharedLookup(resolve))
  await Promise.all([1, 2, 3].map(() => expect(lookup('node-1', {})).rejects.toThrow('EAI_AGAIN')))
  expect(await lookup('node-1', {})).toEqual(at('192.0.2.1'))
})

it('follows a name to its new address, and stays there while the resolver hangs', async () => {
  const answers = [at('192.0.2.1'), at('192.0.2.2')]
  const lookup = promisify(sharedLookup(async () => answers.shift() ?? new Promise(() => undefined)))
  for (const address of ['192.0.2.1', '192.0.2.2', '192.0.2.2'])
    expect(await lookup('node-3', {})).toEqual(at(address))
})
