/** Tests what muster reads from snapd if one kernel refresh was rolled back and another is waiting for a reboot. */
import { expect, it } from 'vitest'
import { SnapTool } from '../../../../src/host/os/engines/snap.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'

export function snapFacts(name: string, start: () => Promise<Shell>): void {
  it(`${name} reports the running kernel, the next trial kernel, and the reason for the last rollback`, async () => {
    const tool = new SnapTool(await start())
    const slot = (revision: number) => {
      const name = `pc-kernel=${revision}`
      return { slot: name, digest: name, version: `v${revision}`, state: 'unknown' }
    }
    expect(await tool.observe()).toEqual({
      booted: 'pc-kernel=1',
      next: { slot: 'pc-kernel=2', once: true },
      slots: [slot(1), slot(2)],
    })
    const armed = { attempt: 1, digest: 'pc-kernel=4', slot: 'pc-kernel=4', from: 'pc-kernel=1' }
    expect(await tool.fallbackCause(armed)).toMatchObject({
      reason: 'died',
      evidence: expect.stringContaining('rollback across reboot'),
    })
  })
}
