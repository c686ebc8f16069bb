import { expect, it } from 'vitest'
import { BootcDouble } from './deployments.ts'
import { named } from './double.ts'

it('an image that was only downloaded is not what boots next', async () => {
  const machine = new BootcDouble()
  try {
    machine.fetched = named('v3')
    const engine = await machine.engine()
    expect((await engine.status()).next.slot).toBe(named('v1'))
    await engine.stage(machine.target('v2'))
    expect((await engine.status()).next.slot).toBe(named('v2'))
    expect(await machine.boot()).toBe('v2')
  } finally {
    await machine.remove()
  }
})
