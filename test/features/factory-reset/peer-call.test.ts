import { expect, it, vi } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { resetHandlers } from '../../../src/features/factory-reset/peer-call.ts'

const MEMBERS = [
  { id: 'itself', role: 'agent' },
  { id: 'agent', role: 'agent' },
  { id: 'server', role: 'server' },
]

it.for([
  ['itself', true],
  ['server', true],
  ['agent', false],
  ['stranger', false],
] as const)(
  'whether a machine prepares its factory reset for the sender "%s" is %s',
  async ([sender, isAllowed]) => {
    const prepare = vi.fn(async () => 'muster' as const)
    const handlers = resetHandlers(
      { self: 'itself', members: () => MEMBERS, log: () => undefined } as never,
      prepare,
    )

    const [dedicated] = await Promise.allSettled(
      handlers.map(async ({ run }) =>
        run({ mark: '0badcafe' } as never, new AbortController().signal, sender as NodeId),
      ),
    )
    expect(dedicated).toMatchObject({ value: { ok: isAllowed } })
    expect(prepare).toHaveBeenCalledTimes(isAllowed ? 1 : 0)
  },
)
