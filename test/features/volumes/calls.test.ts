/** Tests the protocols of the volume RPCs, on which machines of different releases must agree. */
import { expect, it } from 'vitest'
import { type CallHandlers, volumeCaller, volumeCallHandlers } from '../../../src/features/volumes/calls.ts'
import type { Machine } from '../../../src/features/volumes/core/record.ts'
import type { DedicatedHandler } from '../../../src/host/net/rpc/call.ts'

/** The RPCs that release 0.10.0 accepts, by protocol. */
const RELEASED: Readonly<Record<string, readonly string[]>> = {
  '/muster/volumes/1': 'look save clear fetch swap retire receive send seal backups wake'.split(' '),
  '/muster/volume-repositories/1': [
    ...'sync primaryReports takeOver flush stage keepAsSeed'.split(' '),
    ...'directories discardUnclaimed repositories snapshots replicate upload'.split(' '),
  ],
}

/** Sends an RPC to a machine with release 0.10.0, and returns the error. A known RPC fails with its protocol's name. */
function callReleased(name: string): Promise<unknown> {
  const call = volumeCaller(async (_, { protocol }) => {
    if (!(protocol in RELEASED)) throw Object.assign(new Error(), { name: 'UnsupportedProtocolError' })
    if (!RELEASED[protocol]?.includes(name)) throw new Error('the stream has been reset')
    return { kind: 'failed', message: protocol, hint: '' } as never
  })
  const machine = { id: 'b', name: 'rack-2' } as Machine
  return call(machine, name as 'wake', null, new AbortController().signal).catch((error: unknown) => error)
}

it.for(Object.entries(RELEASED))(
  'the RPCs of 0.10.0 are sent and served on %s',
  async ([protocol, names]) => {
    for (const name of names)
      expect(await callReleased(name)).toMatchObject({ message: `on rack-2, ${protocol}` })

    const handlers = volumeCallHandlers({} as CallHandlers) as DedicatedHandler[]
    const served = handlers.find((handler) => handler.protocol === protocol)
    expect(names.filter((name) => !served?.request.safeParse({ name, asked: null }).success)).toEqual([])
  },
)

it('an RPC that a machine’s release lacks fails with the advice to update that machine', async () => {
  expect(await callReleased('addedLater')).toMatchObject({ hint: 'update muster on rack-2' })
})
