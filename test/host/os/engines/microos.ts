/** Tests of the transactional-update adapter that run on the fake and on the real programs. */
import { beforeEach, describe, expect, it } from 'vitest'
import { runOrThrow, STAGE_TIMEOUT_MS } from '../../../../src/host/os/shell.ts'
import { slotContract, stageOn } from '../slot-engine.ts'
import type { MicroOs } from './snapper-fake.ts'

export function microOsContract(name: string, make: () => Promise<MicroOs>): void {
  slotContract({ name, bootFailureReason: 'died', machine: make })

  describe(`an upgrade with ${name}`, () => {
    let machine: MicroOs
    beforeEach(async () => {
      machine = await make()
      return () => machine.remove?.()
    })

    const status = async () => (await machine.engine()).status()
    const runAsOwner = (...args: string[]) =>
      runOrThrow(machine.shell, 'transactional-update', args, { timeoutMs: STAGE_TIMEOUT_MS })

    it('counts the running snapshot as upgraded if the repositories offer nothing new', async () => {
      const target = machine.withoutUpdates()
      expect(await stageOn(machine, target)).toBe('running')
      expect(await status()).toMatchObject({ booted: { digest: target.digest }, next: { slot: '1' } })
    })

    it.each(['dup', 'up', 'patch'])('to ref:%s fails and names an unreachable repository', async (ref) => {
      expect(await stageOn(machine, machine.withoutUpdates())).toBe('running')
      const target = { ...(await machine.disconnect()), ref, digest: 'later' }
      await expect(stageOn(machine, target)).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_SOURCE',
        message: expect.stringContaining("Repository 'os' is invalid. [os|http://"),
      })
    })

    it('fails if transactional-update exits with 0 after a plugin has discarded the snapshot', async () => {
      await machine.failPluginOnClose()
      await expect(stageOn(machine, machine.target('v2'))).rejects.toThrow(/kept no new snapshot: .*no space/)
      expect(await status()).toMatchObject({ booted: { digest: null }, next: { slot: '1' }, staged: null })
    })

    it('is refused while the owner’s snapshot waits for a reboot, and works after that reboot', async () => {
      await runAsOwner('--non-interactive', 'pkg', 'install', 'extra')
      const target = machine.target('v2')
      const refusal = {
        code: 'MUSTER_E_SLOT_LATER',
        message: expect.stringContaining('snapshot 2 is waiting'),
      }
      await expect((await machine.engine()).prefetch?.(target)).rejects.toMatchObject(refusal)
      await expect(stageOn(machine, target)).rejects.toMatchObject(refusal)

      await machine.boot()
      expect((await status()).booted).toMatchObject({ slot: '2', digest: null })
      expect(await stageOn(machine, target)).toBe('staged')
    })

    it('works after the owner has discarded a pending snapshot as the hint says', async () => {
      await runAsOwner('--non-interactive', 'pkg', 'install', 'extra')
      const hint = expect.stringContaining('`transactional-update rollback`')
      await expect(stageOn(machine, machine.target('v2'))).rejects.toMatchObject({ hint })
      await runAsOwner('rollback')
      expect(await stageOn(machine, machine.target('v2'))).toBe('staged')
    })

    it('replaces a pending snapshot that muster itself has created', async () => {
      await stageOn(machine, machine.target('v3'))
      expect(await stageOn(machine, machine.target('v2'))).toBe('staged')
      expect(await machine.boot()).toBe('v2')
    })

    it('does not take muster’s earlier snapshot for the result if there is nothing to update', async () => {
      await stageOn(machine, machine.target('v3'))
      expect(await stageOn(machine, machine.withoutUpdates())).toBe('running')
      expect(await machine.boot()).toBe('v1')
    })
  })
}
