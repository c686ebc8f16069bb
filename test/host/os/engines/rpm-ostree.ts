/** Tests of the rpm-ostree adapter on a machine that follows an OSTree branch. */
import { beforeEach, describe, expect, it } from 'vitest'
import { runOrThrow, type Shell, STAGE_MS } from '../../../../src/host/os/shell.ts'
import { slotContract, stageOn, type TestMachine } from '../slot-engine.ts'

export interface RpmOstreeMachine extends TestMachine {
  readonly shell: Shell
}

export function rpmOstreeContract(name: string, make: () => Promise<RpmOstreeMachine>): void {
  slotContract({ name, bootFailureReason: 'died', machine: make })

  describe(`an upgrade with ${name}`, () => {
    let machine: RpmOstreeMachine
    beforeEach(async () => {
      machine = await make()
      return () => machine.remove?.()
    })

    const runAsOwner = (...args: string[]) =>
      runOrThrow(machine.shell, 'rpm-ostree', args, { timeoutMs: STAGE_MS })
    const byVersion = (ref: string) => ({ digest: ref, version: ref, path: null, size: null, ref })

    it('downloads and installs a newer commit of the branch that the machine follows', async () => {
      const engine = await machine.engine()
      const before = await engine.status()
      await engine.prefetch?.(machine.target('v2'))
      expect(await engine.status()).toEqual(before)
      expect(await stageOn(machine, machine.target('v2'))).toBe('staged')
      expect(await machine.boot()).toBe('v2')
    })

    it('installs a version, and counts the running version as upgraded', async () => {
      expect(await stageOn(machine, byVersion('v1'))).toBe('running')
      expect(await stageOn(machine, byVersion('v2'))).toBe('staged')
      expect(await machine.boot()).toBe('v2')
    })

    it('is refused while the owner’s deployment waits for a reboot, and works once that is discarded', async () => {
      await runAsOwner('kargs', '--append=quiet')
      const target = machine.target('v2')
      const refusal = {
        code: 'MUSTER_E_SLOT_LATER',
        hint: expect.stringContaining('`rpm-ostree cleanup --pending`'),
      }
      await expect((await machine.engine()).prefetch?.(target)).rejects.toMatchObject(refusal)
      await expect(stageOn(machine, target)).rejects.toMatchObject(refusal)

      await runAsOwner('cleanup', '--pending')
      expect(await stageOn(machine, target)).toBe('staged')
    })

    it('replaces a pending deployment that muster itself has created', async () => {
      await stageOn(machine, machine.target('v3'))
      expect(await stageOn(machine, machine.target('v2'))).toBe('staged')
      expect(await machine.boot()).toBe('v2')
    })
  })
}
