/** Boots a machine with the grub.cfg of 0.7.0 in QEMU, while that file is replaced after an upgrade. */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { gatherParts, makeDisk, makeRootImage } from '../../lab/boot/disk.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { GRUB_CONFIG } from '../../src/host/os/engines/kairos/grub-config.ts'
import { useSharedDirectory } from '../directories.ts'
import { releasedGrub } from '../host/os/engines/kairos/real-grub.ts'

const directory = useSharedDirectory('/var/tmp')
/** A machine that has just confirmed its upgrade from v1 to v2. */
let upgraded: QemuMachine

beforeAll(async () => {
  const parts = await gatherParts(directory)
  const v1 = await makeRootImage(parts, 'v1', 'healthy')
  const v2 = await makeRootImage(parts, 'v2', 'healthy')
  const grubConfig = releasedGrub('0.7.0')
  const disk = await makeDisk(parts, { active: v1, passive: v1, recovery: v1, images: [v2], grubConfig })
  const { digest, size, version } = v2
  upgraded = await QemuMachine.on(directory, disk)
  await upgraded.boot()
  await upgraded.runCommand({ verb: 'stage', image: { digest, size, version }, stepwise: false })
  await upgraded.runCommand({ verb: 'arm', attempt: 1, digest, stepwise: false })
  await upgraded.reboot()
  await upgraded.runCommand({ verb: 'confirm', attempt: 1 })
  await upgraded.saveSnapshot()
})
afterAll(() => upgraded?.[Symbol.asyncDispose]())

async function renewing(grubConfig: string, stepwise = false): Promise<QemuMachine> {
  const machine = await upgraded.copy()
  await machine.resumeSnapshot()
  const reply = await machine.request({ verb: 'renew-config', grubConfig, stepwise })
  expect(reply).toMatchObject({ kind: stepwise ? 'step' : 'done' })
  return machine
}

/** Cuts the power, and returns the configuration with which the machine comes up again, and its slot. */
async function powerCycle(machine: QemuMachine): Promise<string> {
  await machine.cutPower()
  const { slot } = (await machine.boot()).status.booted
  const commandLine = machine.console.match(/\] Command line: .*/g)?.at(-1) ?? ''
  if (commandLine.includes('muster.config=trial')) return `trial ${slot}`
  // The images name their own consoles, so only the old file adds a serial console.
  return commandLine.includes('console=tty0 console=ttyS0') ? `old ${slot}` : `new ${slot}`
}

it('a new grub.cfg becomes permanent after its trial boot, and shows its menu only after Esc', async () => {
  await using machine = await renewing(GRUB_CONFIG)
  expect(await powerCycle(machine)).toBe('trial active')
  expect(await powerCycle(machine)).toBe('new active')

  async function rebootWith(duringCountdown: string[], inMenu: string[] = []) {
    const from = machine.console.length
    const up = machine.reboot()
    await machine.waitForOutput('Press Esc', from)
    await machine.press(...duringCountdown)
    if (inMenu.length > 0) await machine.waitForOutput('factory reset', from)
    await machine.press(...inMenu)
    const { slot } = (await up).status.booted
    return { slot, hasMenu: machine.console.includes('factory reset', from) }
  }
  expect(await rebootWith(['x', 'down', 'ret'])).toEqual({ slot: 'active', hasMenu: false })
  expect(await rebootWith(['esc'])).toEqual({ slot: 'active', hasMenu: true })
  expect(await rebootWith(['esc', 'esc', 'esc'], ['down', 'down', 'ret'])).toEqual({
    slot: 'recovery',
    hasMenu: true,
  })
})

it('a machine boots although its Shift key is stuck', async () => {
  await using machine = await renewing(GRUB_CONFIG)
  const from = machine.console.length
  const up = machine.reboot()
  await machine.waitForOutput('Press Esc', from)
  await machine.hold('shift')
  expect((await up).status.booted.slot).toBe('active')
  expect(machine.console.slice(from)).toContain('factory reset')
})

it.each([
  ['is cut off in the middle', GRUB_CONFIG.slice(0, GRUB_CONFIG.indexOf('set kernelcmd='))],
  ['calls a missing command', GRUB_CONFIG.replace('--id cos {', '--id cos { missing; }\nfunction unused {')],
  ['makes the kernel panic', GRUB_CONFIG.replace('ro panic=5', 'ro panic=1 rdinit=/missing')],
])('the old grub.cfg boots the machine without a person if the new file %s', async (_, broken) => {
  await using machine = await renewing(broken)
  expect(await powerCycle(machine)).toBe('old active')
  expect(machine.console).toContain('Press Esc')
})

it.each([1, 2, 3, 4, 5])(
  'a machine boots after a power cut that follows write %i of the replacement',
  async (writes) => {
    await using machine = await renewing(GRUB_CONFIG, true)
    for (let i = 0; i < writes; i++)
      expect(await machine.request({ verb: 'go' })).toMatchObject({ kind: 'step' })
    expect(await powerCycle(machine)).toBe('old active')
  },
)

it('a machine boots after a power cut during the trial of a new grub.cfg', async () => {
  await using machine = await renewing(GRUB_CONFIG)
  await machine.cutPower()
  await machine.bootHalfway()
  expect(await powerCycle(machine)).toBe('old active')
})
