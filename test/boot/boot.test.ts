/**
 * Tests slots in QEMU with config/grub.cfg, a real kernel, real partitions and power cuts. A boot takes 8 s on an idle
 * core. The default run has about ten boots. TEST_LONG=1 adds tests, and cuts the power at every step of an upgrade.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { gatherParts, makeDisk, makeRootImage } from '../../lab/boot/disk.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { until } from '../../lab/machines/until.ts'
import type { PreparedImage, SlotStatus } from '../../src/host/os/slot-engine.ts'
import { useSharedDirectory } from '../directories.ts'
import { leaveOut } from '../left-out.ts'
import { TEST_LONG } from '../options.ts'

/** The images take several hundred MiB, so they must not be stored on tmpfs. */
const PARENT = '/var/tmp'

/** Declares a test that runs only with TEST_LONG=1. */
function itIfLong(name: string, test: () => Promise<void>): void {
  if (!TEST_LONG) leaveOut(name, 'TEST_LONG=1')
  else it(name, test)
}

const directory = useSharedDirectory(PARENT)
let v0: PreparedImage
let v1: PreparedImage
let v2: PreparedImage
let panics: PreparedImage
let withoutKernel: PreparedImage
/** A machine that has booted v1 from active, with v0 in passive. */
let booted: QemuMachine

beforeAll(async () => {
  const parts = await gatherParts(directory)
  v0 = await makeRootImage(parts, 'v0', 'healthy')
  v1 = await makeRootImage(parts, 'v1', 'healthy')
  v2 = await makeRootImage(parts, 'v2', 'healthy')
  panics = await makeRootImage(parts, 'panics', 'panics')
  withoutKernel = await makeRootImage(parts, 'without-kernel', 'without-kernel')
  const images = [v1, v2, panics, withoutKernel]
  const disk = await makeDisk(parts, { active: v1, passive: v0, recovery: v1, images })
  booted = await QemuMachine.on(directory, disk)
  const { version, status } = await booted.boot()
  expect({ version, slot: status.booted.slot }).toEqual({ version: 'v1', slot: 'active' })
  // These kernel arguments come from a GRUB script inside the image, as on Kairos.
  expect(booted.console).toMatch(/Command line: .* root=LABEL=COS_ACTIVE .* selinux=0/)
  await booted.saveSnapshot()
})
afterAll(() => booted?.[Symbol.asyncDispose]())

async function machine(): Promise<QemuMachine> {
  const copy = await booted.copy()
  await copy.resumeSnapshot()
  return copy
}

const wanted = ({ digest, size, version }: PreparedImage) => ({ digest, size, version })

async function stageAndArm(vm: QemuMachine, image: PreparedImage, attempt = 1): Promise<SlotStatus> {
  await vm.runCommand({ verb: 'stage', image: wanted(image), stepwise: false })
  return vm.runCommand({ verb: 'arm', attempt, digest: image.digest, stepwise: false })
}

itIfLong(
  'each of three consecutive OS upgrades keeps the previous OS image in the passive slot',
  async () => {
    await using vm = await machine()
    let before = 'v1'
    for (const [attempt, image] of [v2, v1, v2].entries()) {
      await stageAndArm(vm, image, attempt)
      const { version, status } = await vm.reboot()
      expect(version).toBe(image.version)
      expect(status.trial).toMatchObject({ attempt, isBooted: true })
      const confirmed = await vm.runCommand({ verb: 'confirm', attempt })
      expect(confirmed).toMatchObject({ booted: { slot: 'active', digest: image.digest }, trial: null })
      // The first image was installed with the disk, so muster does not know its digest.
      if (attempt > 0) expect(confirmed.slots[1]?.version).toBe(before)
      before = version
    }
    expect((await vm.reboot()).version).toBe('v2')
  },
)

it('a machine falls back to its previous OS image, and reports why, if the new image’s init exits', async () => {
  await using vm = await machine()
  await stageAndArm(vm, panics)
  const { version, status } = await vm.reboot()
  expect({ version, slot: status.booted.slot }).toEqual({ version: 'v1', slot: 'passive' })
  expect(status.fallback).toMatchObject({ from: panics.digest, attempt: 1, reason: 'died' })
  expect(vm.console.match(/Attempted to kill init/g)?.length).toBe(2)
  // A machine that runs from the passive slot can still be upgraded, because only the active slot is overwritten.
  await stageAndArm(vm, v2, 2)
  const next = await vm.reboot()
  expect({ version: next.version, slot: next.status.booted.slot }).toEqual({ version: 'v2', slot: 'active' })
})

it('a machine falls back to its previous OS image, and reports why, if GRUB cannot load the new image', async () => {
  await using vm = await machine()
  await stageAndArm(vm, withoutKernel)
  const { version, status } = await vm.reboot()
  expect(version).toBe('v1')
  expect(status.fallback?.reason).toBe('unreadable')
})

itIfLong(
  'a machine retries the trial boot of a new OS image after one power cut, but falls back to the previous image after a second power cut',
  async () => {
    await using vm = await machine()
    await stageAndArm(vm, v2)
    await vm.cutPower()
    await vm.bootHalfway()
    const once = await vm.boot()
    expect(once).toMatchObject({ version: 'v2', status: { trial: { triesLeft: 0 } } })
    await vm.cutPower()
    const twice = await vm.boot()
    expect(twice).toMatchObject({ version: 'v1', status: { fallback: { reason: 'died' } } })
  },
)

itIfLong('an OS rollback persists across reboots', async () => {
  await using vm = await machine()
  await stageAndArm(vm, v2)
  await vm.reboot()
  await vm.runCommand({ verb: 'rollback', attempt: 1, reason: 'the till does not answer' })
  for (let i = 0; i < 2; i++) {
    const { version, status } = await vm.reboot()
    expect(version).toBe('v1')
    expect(status.fallback).toMatchObject({ reason: 'unhealthy', evidence: 'the till does not answer' })
  }
})

itIfLong(
  'a machine boots the passive slot if the active slot is damaged, and boots the recovery system if both slots are damaged',
  async () => {
    await using vm = await machine()
    await vm.runCommand({ verb: 'spoil', slot: 'active', how: 'unreadable' })
    const passive = await vm.reboot()
    expect(passive.status.booted.slot).toBe('passive')
    await vm.runCommand({ verb: 'spoil', slot: 'passive', how: 'unreadable' })
    const recovery = await vm.reboot()
    expect(recovery.status.booted.slot).toBe('recovery')
    await stageAndArm(vm, v2)
    const { version, status } = await vm.reboot()
    expect({ version, slot: status.booted.slot }).toEqual({ version: 'v2', slot: 'active' })
  },
)

/** The slots whose kernels started since the machine was saved. */
const started = (vm: QemuMachine): string =>
  [...vm.console.matchAll(/\] Command line: .*?\/cOS\/(\w+)\.img/g)].map(([, slot]) => slot).join(' ')

itIfLong(
  'a machine boots the passive slot if the active slot panics, and the recovery system if the passive slot also fails to boot',
  async () => {
    await using vm = await machine()
    await vm.runCommand({ verb: 'spoil', slot: 'active', how: 'panics' })
    const { version, status } = await vm.reboot()
    expect({ version, active: status.slots[0]?.state }).toEqual({ version: 'v0', active: 'bad' })
    const toPassive = 'active active active passive active passive'
    expect(started(vm)).toBe(toPassive)
    await vm.runCommand({ verb: 'spoil', slot: 'passive', how: 'rootless' })
    expect((await vm.reboot()).status.booted.slot).toBe('recovery')
    expect(started(vm)).toBe(`${toPassive} active passive passive passive recovery active passive recovery`)
  },
)

itIfLong(
  'a machine whose boot is interrupted by three consecutive power cuts still ends up running the OS image in its active slot',
  async () => {
    await using vm = await machine()
    await vm.cutPower()
    for (let i = 0; i < 3; i++) await vm.bootHalfway()
    expect((await vm.boot()).status.booted.slot).toBe('active')
    expect(started(vm)).toBe('active active active passive active')
  },
)

/** The disk operations, in order, that stage an image and schedule its trial boot in a machine's first upgrade. */
const STEPS = [
  'remove cOS/transition.img',
  'remove cOS/passive.new.img',
  'copy cOS/active.img cOS/passive.new.img',
  'seal cOS/passive.new.img COS_PASSIVE',
  'move cOS/passive.new.img cOS/passive.img',
  'copy images/v2.img cOS/transition.img',
  'seal cOS/transition.img COS_ACTIVE',
  'write muster/slots.json',
  'write grubenv',
  'write muster/slots.json',
  'write boot_assessment',
  'move cOS/transition.img cOS/active.img',
  'write grubenv',
  'write muster/slots.json',
]
/** A power cut in this range of steps boots the passive slot, which holds the previous system. */
const PASSIVE = [9, 12] as const
const RISKIEST_STEP = 12

describe('a power cut during an OS upgrade', () => {
  const chosen = STEPS.map((step, i) => ({ step, i })).filter(({ i }) => TEST_LONG || i === RISKIEST_STEP)

  it.each(chosen)(
    'leaves the machine bootable if the power fails just before disk operation $i of the upgrade ($step)',
    async ({ i }) => {
      await using vm = await machine()
      const seen = await upgradeUntil(vm, i)
      expect(seen).toEqual(STEPS.slice(0, i + 1))
      await vm.cutPower()
      const { version, status } = await vm.boot()
      if (i < STEPS.length - 1) {
        const slot = i >= PASSIVE[0] && i <= PASSIVE[1] ? 'passive' : 'active'
        expect({ version, slot: status.booted.slot }).toEqual({ version: 'v1', slot })
        await stageAndArm(vm, v2, 2)
        expect((await vm.reboot()).version).toBe('v2')
      } else {
        expect(version).toBe('v2')
        expect(status.trial).toMatchObject({ attempt: 1, isBooted: true })
      }
    },
  )

  itIfLong('leaves the old OS bootable if the new image was only partly written', async () => {
    await using vm = await machine()
    await upgradeUntil(vm, 5)
    await vm.limitWrites(Math.round(v2.size / 40))
    const before = vm.writtenBytes
    const next = vm.request({ verb: 'go' }).catch((error: unknown) => String(error))
    await until('a tenth of the image is on the disk', () => vm.writtenBytes - before > v2.size / 10)
    await vm.cutPower()
    expect(await next).toContain('the machine went off')
    expect((await vm.boot()).version).toBe('v1')
    await stageAndArm(vm, v2, 2)
    expect((await vm.reboot()).version).toBe('v2')
  })
})

/** Runs an upgrade until just before step `last`. Returns the step names up to and including that step. */
async function upgradeUntil(vm: QemuMachine, last: number): Promise<string[]> {
  const seen: string[] = []
  const short = (name: string): string =>
    name.replaceAll(/\/(run\/initramfs\/cos-state|usr\/local|oem)\//g, '')
  let reply = await vm.request({ verb: 'stage', image: wanted(v2), stepwise: true })
  for (;;) {
    if (reply.kind === 'step') {
      seen.push(short(reply.name))
      if (seen.length === last + 1) return seen
      reply = await vm.request({ verb: 'go' })
    } else if (reply.kind === 'done') {
      reply = await vm.request({ verb: 'arm', attempt: 1, digest: v2.digest, stepwise: true })
    } else {
      throw new Error(JSON.stringify(reply))
    }
  }
}
