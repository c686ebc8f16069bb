import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import type { SlotEngine } from '../../../../src/host/os/slot-engine.ts'
import { BootcFake } from './deployments.ts'
import { named } from './fake.ts'

it('the bootc upgrade backend does not report a downloaded but unstaged image as the next one to boot', async () => {
  const machine = new BootcFake()
  onTestFinished(() => machine.remove())
  machine.fetched = named('v3')
  const engine = await machine.engine()
  expect((await engine.status()).next.slot).toBe(named('v1'))
  await engine.stage(machine.target('v2'))
  expect((await engine.status()).next.slot).toBe(named('v2'))
  expect(await machine.boot()).toBe('v2')
})

it('a bootc machine can be upgraded after muster has staged the running image again', async () => {
  const machine = new BootcFake()
  onTestFinished(() => machine.remove())
  const engine = await machine.engine()
  await engine.stage({ ...machine.target('v2'), ref: 'quay.io/os:v1', digest: 'the archive of v1' })
  expect((await engine.status()).next.slot).toBe(named('v1'))

  await engine.stage(machine.target('v2'))
  expect(await machine.boot()).toBe('v2')
})

describe.each(['ostree', 'composefs'] as const)(
  'on a bootc machine with %s storage and a pending manual OS rollback,',
  (by) => {
    let machine: BootcFake
    let engine: SlotEngine

    beforeEach(async () => {
      machine = new BootcFake(by)
      engine = await machine.engine()
      await engine.stage(machine.target('v2'))
      await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
      await machine.boot()
      await engine.confirm(1)
      await machine.shell.run('bootc', ['rollback'])
    })
    afterEach(() => machine?.remove())

    it('an upgrade by muster still boots the new image on trial', async () => {
      const target = machine.target('v3')
      await engine.stage(target)
      await engine.arm({ attempt: 2, digest: target.digest })
      expect(await machine.boot()).toBe('v3')
      expect(await engine.status()).toMatchObject({ trial: { attempt: 2, isBooted: true }, fallback: null })
    })

    it('cancelling an OS upgrade selects the running image for the next boot, without deleting the previous image', async () => {
      await engine.unstage?.()
      expect((await engine.status()).slots.map(({ slot }) => slot)).toEqual([named('v2'), named('v1')])
      expect(await machine.boot()).toBe('v2')
    })

    it('a rollback by muster boots the previous image even if `bootc switch` has since staged a different image', async () => {
      await machine.shell.run('bootc', ['switch', 'quay.io/os:v3'])
      await engine.rollback(1, 'all machines went back')
      expect(await machine.boot()).toBe('v1')
    })
  },
)

it.each([
  ['ostree', 'ostree admin undeploy 0'],
  ['composefs', 'rm -f /run/composefs/staged-deployment'],
] as const)(
  'an upgrade of bootc with %s storage is refused while the owner’s image waits for a reboot, and works after `%s`',
  async (storage, discardCommand) => {
    const machine = new BootcFake(storage)
    onTestFinished(() => machine.remove())
    await machine.shell.run('bootc', ['switch', 'quay.io/os:v3'])
    const engine = await machine.engine()
    const owners = (await engine.status()).next
    await expect(engine.stage(machine.target('v2'))).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_LATER',
      hint: expect.stringContaining(discardCommand),
    })
    expect((await engine.status()).next).toEqual(owners)

    const [program = '', ...args] = discardCommand.split(' ')
    await machine.shell.run(program, args)
    await engine.stage(machine.target('v2'))
    expect(await machine.boot()).toBe('v2')
  },
)
