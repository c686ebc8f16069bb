import { beforeEach, describe, expect, it } from 'vitest'
import { runOrThrow } from '../../../../src/host/os/shell.ts'
import { slotContract, stageOn } from '../slot-engine.ts'
import { RpmOstreeFake } from './deployments.ts'
import { by } from './fake.ts'

const followingBranch = (): RpmOstreeFake => Object.assign(new RpmOstreeFake(), { source: 'branch' })

slotContract({
  name: 'rpm-ostree on a branch',
  bootFailureReason: 'died',
  machine: async () => followingBranch(),
})

describe('on an rpm-ostree machine that follows an OSTree branch, an upgrade', () => {
  let machine: RpmOstreeFake
  beforeEach(() => {
    machine = followingBranch()
    return () => machine.remove()
  })

  const runAsOwner = (...args: string[]) => runOrThrow(machine.shell, 'rpm-ostree', args)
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

describe('on an rpm-ostree machine that follows a container image,', () => {
  let machine: RpmOstreeFake
  beforeEach(async () => {
    machine = new RpmOstreeFake()
    const { ref } = machine.target('v2')
    await machine.shell.run('rpm-ostree', ['rebase', '--bypass-driver', ref ?? ''])
    await machine.boot()
    return () => machine.remove()
  })

  it('an upgrade to that image finishes without a reboot', async () => {
    await (await machine.engine()).prefetch?.(machine.target('v2'))
    expect(await stageOn(machine, machine.target('v2'))).toBe('running')
  })

  it('an upgrade to a version is refused, with a hint to name an image', async () => {
    await expect((await machine.engine()).prefetch?.(by('43.20260101.3.0', 'v3'))).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_UNSUPPORTED',
      hint: expect.stringContaining('docker://'),
    })
  })
})
