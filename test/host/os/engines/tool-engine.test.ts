import { writeFileSync } from 'node:fs'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Shell } from '../../../../src/host/os/shell.ts'
import { RaucFake } from './fakes.ts'

let machine: RaucFake
beforeEach(() => {
  machine = new RaucFake(false)
})
afterEach(() => machine?.remove())

/** Simulates a power cut when the tool is called with this argument. */
function cutBefore(argument: string): void {
  const { run } = machine.shell
  const cut: Shell['run'] = async (program, args) => {
    if (args.includes(argument)) throw new Error('the power was cut')
    return run(program, args)
  }
  Object.assign(machine.shell, { run: cut })
}
const { digest } = new RaucFake(false).target('v2')

it('an OS upgrade stays on the old image and can be retried if the power fails before the new image is selected for booting', async () => {
  await (await machine.engine()).stage(machine.target('v2'))
  const { run } = machine.shell
  cutBefore('mark-active')
  await expect((await machine.engine()).arm({ attempt: 1, digest })).rejects.toThrow('cut')
  Object.assign(machine.shell, { run })
  expect(await machine.boot()).toBe('v1')
  const { fallback, trial } = await (await machine.engine()).status()
  expect(trial).toBeNull()
  expect(fallback).toMatchObject({ attempt: 1, from: digest, reason: 'never-armed' })
  await (await machine.engine()).stage(machine.target('v2'))
  await (await machine.engine()).arm({ attempt: 2, digest })
  expect(await machine.boot()).toBe('v2')
})

it('after a power cut while the OS update tool writes an image, the partial image is not reported as ready to boot', async () => {
  cutBefore('install')
  await expect((await machine.engine()).stage(machine.target('v2'))).rejects.toThrow('cut')
  const status = await (await machine.engine()).status()
  expect(status).toMatchObject({ staged: null, trial: null, fallback: null })
  expect(await machine.boot()).toBe('v1')
})

it('an OS rollback succeeds on retry if the daemon died before the OS update tool had switched slots', async () => {
  await (await machine.engine()).stage(machine.target('v2'))
  await (await machine.engine()).arm({ attempt: 1, digest })
  expect(await machine.boot()).toBe('v2')
  const { run } = machine.shell
  // Simulate that the daemon dies at `rauc status mark-active`, by never returning from that call.
  const dead = Promise.withResolvers<void>()
  const killed: Shell['run'] = (program, args) => {
    if (!args.includes('mark-active')) return run(program, args)
    dead.resolve()
    return new Promise(() => undefined)
  }
  Object.assign(machine.shell, { run: killed })
  void (await machine.engine()).rollback(1, 'sick')
  await dead.promise
  Object.assign(machine.shell, { run })
  expect((await (await machine.engine()).status()).trial).toMatchObject({ attempt: 1, isBooted: true })
  await (await machine.engine()).rollback(1, 'sick')
  expect(await machine.boot()).toBe('v1')
  const { fallback } = await (await machine.engine()).status()
  expect(fallback).toMatchObject({ attempt: 1, reason: 'unhealthy', evidence: 'sick' })
})

it('muster refuses to select an OS slot for the next boot if another program has overwritten the image that muster staged there', async () => {
  await (await machine.engine()).stage(machine.target('v2'))
  await machine.shell.run('rauc', ['install', '/bundles/v3.raucb'])
  const arm = (await machine.engine()).arm({ attempt: 1, digest })
  await expect(arm).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_NOT_STAGED' })
})

it('the OS upgrade backend fails with MUSTER_E_SLOT_LAYOUT if its state file is corrupt', async () => {
  writeFileSync(machine.record, '{"version":1')
  await expect((await machine.engine()).status()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_LAYOUT' })
})
