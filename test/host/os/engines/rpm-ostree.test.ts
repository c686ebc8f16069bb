import { beforeEach, describe, expect, it } from 'vitest'
import { stageOn } from '../slot-engine.ts'
import { RpmOstreeFake } from './deployments.ts'
import { by } from './fake.ts'
import { rpmOstreeContract } from './rpm-ostree.ts'

rpmOstreeContract('a fake rpm-ostree', async () => Object.assign(new RpmOstreeFake(), { source: 'branch' }))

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
