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

/** Declares a test that runs in the full run, but not in the gate. */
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
  // The image has a script for GRUB, as Kairos' images have.
  expect(booted.console).toMatch(/Command line: .* root=LABEL=COS_ACTIVE .* selinux=0/)
  await booted.remember()
})
afterAll(() => booted?.[Symbol.asyncDispose]())

async function machine(): Promise<QemuMachine> {
  const copy = await booted.copy()
  await copy.goOn()
  return copy
}

const wanted = ({ digest, size, version }: PreparedImage) => ({ digest, size, version })

async function armed(on: QemuMachine, image: PreparedImage, attempt = 1): Promise<SlotStatus> {
  await on.order({ verb: 'stage', image: wanted(image), stepwise: false })
  return on.order({ verb: 'arm', attempt, digest: image.digest, stepwise: false })
}

itIfLong(
  'each of three consecutive OS upgrades keeps the previous OS image in the passive slot',
  async () => {
    await using on = await machine()
    let before = 'v1'
    for (const [attempt, image] of [v2, v1, v2].entries()) {
      await armed(on, image, attempt)
      const { version, status } = await on.reboot()
      expect(version).toBe(image.version)
      expect(status.trial).toMatchObject({ attempt, isBooted: true })
      const confirmed = await on.order({ verb: 'confirm', attempt })
      expect(confirmed).toMatchObject({ booted: { slot: 'active', digest: image.digest }, trial: null })
      // The first image was installed with the disk, so muster does not know its digest.
      if (attempt > 0) expect(confirmed.slots[1]?.version).toBe(before)
      before = version
    }
    expect((await on.reboot()).version).toBe('v2')
  },
)

it('a machine falls back to its previous OS image, and reports why, if the new image’s init exits', async () => {
  await using on = await machine()
  await armed(on, panics)
  const { version, status } = await on.reboot()
  expect({ version, slot: status.booted.slot }).toEqual({ version: 'v1', slot: 'passive' })
  expect(status.fallback).toMatchObject({ from: panics.digest, attempt: 1, reason: 'died' })
  expect(on.console.match(/Attempted to kill init/g)?.length).toBe(2)
  // From passive only active is written, and the machine gets its next image.
  await armed(on, v2, 2)
  const next = await on.reboot()
  expect({ version: next.version, slot: next.status.booted.slot }).toEqual({ version: 'v2', slot: 'active' })
})

it('a machine falls back to its previous OS image, and reports why, if GRUB cannot load the new image', async () => {
  await using on = await machine()
  await armed(on, withoutKernel)
  const { version, status } = await on.reboot()
  expect(version).toBe('v1')
  expect(status.fallback?.reason).toBe('unreadable')
})

itIfLong(
  'a machine retries the trial boot of a new OS image after one power cut, but falls back to the previous image after a second power cut',
  async () => {
    await using on = await machine()
    await armed(on, v2)
    await on.cutPower()
    await on.bootHalfway()
    const once = await on.boot()
    expect(once).toMatchObject({ version: 'v2', status: { trial: { triesLeft: 0 } } })
    await on.cutPower()
    const twice = await on.boot()
    expect(twice).toMatchObject({ version: 'v1', status: { fallback: { reason: 'died' } } })
  },
)

itIfLong('an OS rollback persists across reboots', async () => {
  await using on = await machine()
  await armed(on, v2)
  await on.reboot()
  await on.order({ verb: 'rollback', attempt: 1, reason: 'the till does not answer' })
  for (let i = 0; i < 2; i++) {
    const { version, status } = await on.reboot()
    expect(version).toBe('v1')
    expect(status.fallback).toMatchObject({ reason: 'unhealthy', evidence: 'the till does not answer' })
  }
})

itIfLong(
  'a machine boots the passive slot if the active slot is damaged, and boots the recovery system if both slots are damaged',
  async () => {
    await using on = await machine()
    await on.order({ verb: 'spoil', slot: 'active', how: 'unreadable' })
    const passive = await on.reboot()
    expect(passive.status.booted.slot).toBe('passive')
    await on.order({ verb: 'spoil', slot: 'passive', how: 'unreadable' })
    const recovery = await on.reboot()
    expect(recovery.status.booted.slot).toBe('recovery')
    await armed(on, v2)
    const { version, status } = await on.reboot()
    expect({ version, slot: status.booted.slot }).toEqual({ version: 'v2', slot: 'active' })
  },
)

/** The slots whose kernels started since the machine was saved. */
const started = (on: QemuMachine): string =>
  [...on.console.matchAll(/\] Command line: .*?\/cOS\/(\w+)\.img/g)].map(([, slot]) => slot).join(' ')

itIfLong(
  'a machine boots the passive slot if the active slot panics, and the recovery system if the passive slot also fails to boot',
  async () => {
    await using on = await machine()
    await on.order({ verb: 'spoil', slot: 'active', how: 'panics' })
    const { version, status } = await on.reboot()
    expect({ version, active: status.slots[0]?.state }).toEqual({ version: 'v0', active: 'bad' })
    const toPassive = 'active active active passive active passive'
    expect(started(on)).toBe(toPassive)
    await on.order({ verb: 'spoil', slot: 'passive', how: 'rootless' })
    expect((await on.reboot()).status.booted.slot).toBe('recovery')
    expect(started(on)).toBe(`${toPassive} active passive passive passive recovery active passive recovery`)
  },
)

itIfLong(
  'a machine whose boot is interrupted by three consecutive power cuts still ends up running the OS image in its active slot',
  async () => {
    await using on = await machine()
    await on.cutPower()
    for (let i = 0; i < 3; i++) await on.bootHalfway()
    expect((await on.boot()).status.booted.slot).toBe('active')
    expect(started(on)).toBe('active active active passive active')
  },
)

/** Steps of stage and arm from a machine that was never upgraded, in their order. */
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
      await using on = await machine()
      const seen = await upgradeUntil(on, i)
      expect(seen).toEqual(STEPS.slice(0, i + 1))
      await on.cutPower()
      const { version, status } = await on.boot()
      if (i < STEPS.length - 1) {
        const slot = i >= PASSIVE[0] && i <= PASSIVE[1] ? 'passive' : 'active'
        expect({ version, slot: status.booted.slot }).toEqual({ version: 'v1', slot })
        await armed(on, v2, 2)
        expect((await on.reboot()).version).toBe('v2')
      } else {
        expect(version).toBe('v2')
        expect(status.trial).toMatchObject({ attempt: 1, isBooted: true })
      }
    },
  )

  itIfLong('leaves the old OS bootable if the new image was only partly written', async () => {
    await using on = await machine()
    await upgradeUntil(on, 5)
    await on.limitWrites(Math.round(v2.size / 40))
    const before = on.writtenBytes
    const next = on.ask({ verb: 'go' }).catch((error: unknown) => String(error))
    await until('a tenth of the image is on the disk', () => on.writtenBytes - before > v2.size / 10)
    await on.cutPower()
    expect(await next).toContain('the machine went off')
    expect((await on.boot()).version).toBe('v1')
    await armed(on, v2, 2)
    expect((await on.reboot()).version).toBe('v2')
  })
})

/** @returns the steps that were announced, as relative paths; the last one has not been taken. */
async function upgradeUntil(on: QemuMachine, last: number): Promise<string[]> {
  const seen: string[] = []
  const short = (name: string): string =>
    name.replaceAll(/\/(run\/initramfs\/cos-state|usr\/local|oem)\//g, '')
  let word = await on.ask({ verb: 'stage', image: wanted(v2), stepwise: true })
  for (;;) {
    if (word.kind === 'step') {
      seen.push(short(word.name))
      if (seen.length === last + 1) return seen
      word = await on.ask({ verb: 'go' })
    } else if (word.kind === 'done') {
      word = await on.ask({ verb: 'arm', attempt: 1, digest: v2.digest, stepwise: true })
    } else {
      throw new Error(JSON.stringify(word))
    }
  }
}
