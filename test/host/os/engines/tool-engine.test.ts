import { writeFileSync } from 'node:fs'
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest'
import type { Shell } from '../../../../src/host/os/shell.ts'
import { RpmOstreeFake } from './deployments.ts'
import { RaucFake, SnapFake } from './fakes.ts'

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

it('a rollback that the OS update tool refuses leaves the trial boot running, and can be repeated', async () => {
  const engine = await machine.engine()
  await engine.stage(machine.target('v2'))
  await engine.arm({ attempt: 1, digest })
  await machine.boot()
  const { run } = machine.shell
  cutBefore('mark-active')
  await expect(engine.rollback(1, 'sick')).rejects.toThrow('cut')
  Object.assign(machine.shell, { run })
  expect(await engine.status()).toMatchObject({ trial: { attempt: 1, isBooted: true }, fallback: null })

  await engine.rollback(1, 'sick')

  expect(await machine.boot()).toBe('v1')
})

it('a rollback that a power cut interrupts is repeated if the rejected image boots again', async () => {
  await (await machine.engine()).stage(machine.target('v2'))
  await (await machine.engine()).arm({ attempt: 1, digest })
  await machine.boot()
  const { run } = machine.shell
  const cut = Promise.withResolvers<void>()
  machine.shell.run = (program, args) => {
    if (!args.includes('mark-active')) return run(program, args)
    cut.resolve()
    return new Promise(() => undefined)
  }
  void (await machine.engine()).rollback(1, 'sick')
  await cut.promise
  machine.shell.run = run
  expect(await machine.boot()).toBe('v2')
  const engine = await machine.engine()
  expect(await engine.status()).toMatchObject({ trial: { attempt: 1, isBooted: true }, fallback: null })

  await engine.rollback(1, 'sick')

  expect(await machine.boot()).toBe('v1')
})

it.each([
  ['the power was cut before the shutdown', null, /the staged deployment was lost/],
  ['OSTree could not finalise it', 'no space in /boot', /could not be written at shutdown: no space in/],
])('an rpm-ostree deployment counts as never booted if %s', async (_, stamp, evidence) => {
  const host = new RpmOstreeFake()
  onTestFinished(() => host.remove())
  const engine = await host.engine()
  await engine.stage(host.target('v2'))
  await engine.arm({ attempt: 1, digest: host.target('v2').digest })
  await host.shell.run('rpm-ostree', ['cleanup', '--pending'])
  if (stamp !== null) host.files.set('/boot/ostree/finalize-failure.stamp', stamp)

  expect(await host.boot()).toBe('v1')

  expect((await engine.status()).fallback).toMatchObject({
    reason: 'never-armed',
    evidence: expect.stringMatching(evidence),
  })
})

it.each([
  ['succeeds if snapd stops responding because it reboots', 'cannot communicate with server', null],
  ['fails with any other error of snap', 'no such revision', expect.stringContaining('no such revision')],
])('a kernel refresh on Ubuntu Core %s', async (_, stderr, error) => {
  const host = new SnapFake(true)
  onTestFinished(() => host.remove())
  const engine = await host.engine()
  await engine.stage(host.target('v2'))
  const { run } = host.shell
  host.shell.run = async (program, args) =>
    args[0] === 'refresh' ? { exitCode: 1, stdout: '', stderr } : await run(program, args)

  const armed = engine.arm({ attempt: 1, digest: host.target('v2').digest })

  expect(await armed.then(() => null, String)).toEqual(error)
})
