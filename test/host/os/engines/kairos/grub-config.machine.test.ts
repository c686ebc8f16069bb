/** Tests config/grub.cfg and its replacement with the real GRUB. test/boot/grub-config.test.ts boots the same cases. */
import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { GRUB_CONFIG } from '../../../../../src/host/os/engines/kairos/grub-config.ts'
import { GrubMachine, releasedGrub, systemOf } from './real-grub.ts'

const v1 = await systemOf('v1', true)
const v2 = await systemOf('v2', true)
const secondPort = await systemOf('second-port', true, ['quiet', 'console=ttyS1,9600'])
const withoutConsole = await systemOf('without-console', true, ['consoleblank=0', '-z', 'console'])
const OLD = releasedGrub('0.7.0')

const pathOf = (machine: GrubMachine) => join(machine.files.layout.state, 'grub.cfg')
const configOf = (machine: GrubMachine) => readFileSync(pathOf(machine), 'utf8')
const consolesOf = (machine: GrubMachine) => machine.commandLine.match(/(?<= console=)\S+/g)

async function bootOnTrial(machine: GrubMachine, image: typeof v1, attempt: number) {
  await machine.engine().stage(image)
  await machine.engine().arm({ attempt, digest: image.digest })
  return machine.powerOn()
}

async function upgraded(config = OLD) {
  const machine = await GrubMachine.installed({ active: v1, passive: null, recovery: v1, config })
  await machine.powerOn()
  await bootOnTrial(machine, v2, 1)
  await machine.engine().confirm(1)
  return machine
}

it('the serial console runs at 115,200 baud, unless the booted image names a console', async () => {
  await using machine = await GrubMachine.installed({
    active: secondPort,
    passive: withoutConsole,
    recovery: v1,
  })
  await machine.grub()
  expect(consolesOf(machine)).toEqual(['tty0', 'ttyS1,9600'])
  await machine.grub('fallback')
  expect(consolesOf(machine)).toEqual(['tty0', 'ttyS0,115200'])
})

it.each(['0.1.0', '0.7.0', '0.8.0'] as const)(
  'the grub.cfg of %s is replaced once the new file has booted',
  async (release) => {
    await using machine = await upgraded(releasedGrub(release))
    expect(await machine.engine().renewBootConfig()).toBe(true)
    await machine.engine().cameUp()
    expect(configOf(machine)).toContain(releasedGrub(release))
    expect(await machine.powerOn()).toBe('active')
    expect(configOf(machine)).toBe(GRUB_CONFIG)
    expect(await machine.grub('fallback')).toBe('passive')
    expect(await machine.grub('recovery')).toBe('recovery')
  },
)

it('the checksum of the current grub.cfg is listed, so that a later release can replace the file', async () => {
  await using machine = await upgraded(GRUB_CONFIG)
  expect(await machine.engine().renewBootConfig()).toBe(false)
  expect(await machine.engine(`${GRUB_CONFIG}# later\n`).renewBootConfig()).toBe(true)
})

it('grub.cfg stays unchanged without an upgrade, during its trial boot, and after its rollback', async () => {
  await using machine = await GrubMachine.installed({ active: v1, passive: null, recovery: v1, config: OLD })
  await machine.powerOn()
  await machine.engine().renewBootConfig()
  await bootOnTrial(machine, v2, 1)
  await machine.engine().renewBootConfig()
  await machine.engine().rollback(1, 'unhealthy')
  await machine.engine().renewBootConfig()
  expect(configOf(machine)).toBe(OLD)
})

it.each(['before', 'after'])(
  'a grub.cfg that is edited %s a new version is scheduled is kept',
  async (when) => {
    await using machine = await upgraded()
    if (when === 'after') await machine.engine().renewBootConfig()
    appendFileSync(pathOf(machine), '# edited\n')
    const edited = configOf(machine)
    await machine.engine().renewBootConfig()
    await machine.powerOn()
    expect(configOf(machine)).toBe(edited)
  },
)

it.each([
  ['is empty', ''],
  ['has a syntax error', `if {\n${GRUB_CONFIG.slice(0, 3_000)}`],
  ['loads no kernel', 'set default=cos\nmenuentry active --id cos { echo; }\n'],
])('the old grub.cfg boots the machine if the new file %s', async (_, broken) => {
  await using machine = await upgraded()
  await machine.engine(broken).renewBootConfig()
  expect(await machine.powerOn()).toBe('active')
  expect(configOf(machine)).toContain(OLD)
  expect(await machine.engine(broken).renewBootConfig()).toBe(false)
})

it('a new grub.cfg that boots only the passive slot is not kept', async () => {
  await using machine = await upgraded()
  await machine.engine(GRUB_CONFIG.replaceAll('/cOS/active.img', '/missing.img')).renewBootConfig()
  expect(await machine.powerOn()).toBe('passive')
  expect(await machine.powerOn()).toBe('active')
  expect(configOf(machine)).toContain(OLD)
})

it('the trial of a new grub.cfg is repeated after the next upgrade if a power cut interrupts it', async () => {
  await using machine = await upgraded()
  await machine.engine().renewBootConfig()
  await machine.grub()
  await bootOnTrial(machine, v1, 2)
  expect(configOf(machine)).toContain(OLD)
  await machine.engine().confirm(2)
  await machine.engine().renewBootConfig()
  expect(await bootOnTrial(machine, v2, 3)).toBe('active')
  expect(configOf(machine)).toBe(GRUB_CONFIG)
})

it.each([0, 1, 2, 3, 4, 5])(
  'a machine boots and gets the new grub.cfg after a power cut at write %i',
  async (step) => {
    await using machine = await upgraded()
    expect(await machine.files.isCut(step, true, () => machine.engine().renewBootConfig())).toBe(true)
    await machine.files.boot()
    expect(await machine.powerOn()).toBe('active')
    await machine.engine().renewBootConfig()
    expect(await machine.powerOn()).toBe('active')
    expect(configOf(machine)).toBe(GRUB_CONFIG)
  },
)
