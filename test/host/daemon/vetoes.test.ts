import { describe, expect, it, vi } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import type { Feature } from '../../../src/host/daemon/feature.ts'
import { refusalToLeave, requireRebootAllowed } from '../../../src/host/daemon/vetoes.ts'
import { useFakeClock } from '../base/faults.ts'

const node = 'rack-2' as NodeId
const RESET = { kind: 'reset', node } as const
const failing: Feature = { veto: () => Promise.reject(new Error('Kubernetes does not answer')) }
const hanging: Feature = { veto: () => new Promise(() => undefined) }
const objecting: Feature = { veto: async () => ({ message: 'it has the only copy', hint: 'move it' }) }

describe.each([
  ['fails', failing, 'Kubernetes does not answer'],
  ['hangs for a minute', hanging, 'the operation timed out'],
])('a safety check that %s', (_, feature, reason) => {
  async function refusalAfterOneMinute(features: Feature[], allowUnchecked: boolean) {
    useFakeClock()
    const refusal = refusalToLeave(features, RESET, allowUnchecked)
    await vi.advanceTimersByTimeAsync(60_000)
    return await refusal
  }

  it('keeps the machine in the cluster, and the hint names --allow-unchecked', async () => {
    expect(await refusalAfterOneMinute([{}, feature], false)).toMatchObject({
      ok: false,
      message: `a safety check failed: ${reason}; nothing was changed`,
      hint: expect.stringContaining('--allow-unchecked'),
    })
  })

  it('is overridden by --allow-unchecked', async () => {
    expect(await refusalAfterOneMinute([feature], true)).toBeNull()
  })

  it('does not let --allow-unchecked override the objection of another check', async () => {
    expect((await refusalAfterOneMinute([feature, objecting], true))?.message).toContain('the only copy')
  })
})

it('a safety check that fails prevents a reboot', async () => {
  await expect(requireRebootAllowed([failing], node, new AbortController().signal)).rejects.toThrow(
    'a safety check failed: Kubernetes does not answer',
  )
})

it('a cancelled reboot does not wait for a safety check that hangs', async () => {
  const cancel = new AbortController()
  const allowed = requireRebootAllowed([hanging], node, cancel.signal)
  cancel.abort(new Error('the rollout was aborted'))
  await expect(allowed).rejects.toThrow(/^the rollout was aborted$/)
})
