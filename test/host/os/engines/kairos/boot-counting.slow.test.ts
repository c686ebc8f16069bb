/**
 * Tests the fallback after failed boots other than trial boots (rule 7 in docs/protocol.md). The real GRUB runs
 * config/grub.cfg, and the engine works on real files.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { GRUB_CONFIG } from '../../../../../src/host/os/engines/kairos/grub-config.ts'
import { formatEnvBlock } from '../../../../../src/host/os/engines/kairos/grub-env.ts'
import { GrubMachine, releasedGrub, systemOf } from './real-grub.ts'

const v1 = await systemOf('v1', true)
const v2 = await systemOf('v2', true)
const tuned = await systemOf('tuned', true, ['iommu=pt', 'a=b;c'])
const old = await systemOf('old', false)

const upgraded = () => GrubMachine.installed({ active: v2, passive: v1, recovery: v2 })
const fresh = () => GrubMachine.installed({ active: v1, passive: null, recovery: v1 })

async function cutPowerDuringBoots(machine: GrubMachine, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await machine.grub()
}

async function upgrade(machine: GrubMachine, image: typeof v1, attempt: number): Promise<string> {
  await machine.engine().stage(image)
  await machine.engine().arm({ attempt, digest: image.digest })
  const started = await machine.powerOn()
  await machine.engine().confirm(attempt)
  return started
}

describe('if a Kairos machine’s current OS image fails to boot,', () => {
  it('GRUB falls back to the passive slot after three attempts, and retries the active slot at each power-on', async () => {
    await using machine = await upgraded()
    machine.broken.add('active')
    expect(await machine.powerOn()).toBe('active active active passive active passive')
    expect(machine.commandLine).toContain('muster.fell=boots')
    expect(await machine.powerOn()).toBe('active passive')
    machine.broken.clear()
    expect(await machine.powerOn()).toBe('active')
    expect(machine.commandLine).not.toContain('muster.fell')
  })

  it('a successful reinstallation of the same image marks the active slot as good again', async () => {
    await using machine = await fresh()
    await machine.powerOn()
    await upgrade(machine, v2, 1)
    machine.broken.add('active')
    await machine.powerOn()
    expect((await machine.engine().status()).slots[0]).toMatchObject({ digest: v2.digest, state: 'bad' })
    machine.broken.clear()
    expect(await upgrade(machine, v2, 2)).toBe('active')
    expect((await machine.engine().status()).slots[0]?.state).toBe('good')
  })

  it('the machine ends up in the recovery system instead of rebooting forever when the passive slot fails too', async () => {
    await using machine = await upgraded()
    machine.broken.add('active').add('passive')
    expect(await machine.powerOn()).toBe(
      'active active active passive passive passive recovery active passive recovery',
    )
    expect(await machine.powerOn()).toBe('active passive recovery')
  })

  it('GRUB falls back to the recovery system even without the Kairos OEM partition', async () => {
    await using machine = await fresh()
    machine.hasOem = false
    machine.broken.add('active')
    expect(await machine.powerOn()).toBe('active active active recovery active recovery')
  })

  it('GRUB falls back to the recovery system if the other slot holds an image that a rollback has rejected', async () => {
    await using machine = await fresh()
    await machine.powerOn()
    await upgrade(machine, v2, 1)
    await machine.engine().rollback(1, 'it is slow')
    machine.broken.add('passive')
    expect(await machine.powerOn()).toBe('passive passive passive recovery passive recovery')
    expect(await machine.engine().restore()).toBe('passive')
  })
})

describe('a Kairos machine that repeatedly loses power during boot', () => {
  it.each([2, 3, 4, 6, 7])(
    'still ends up running its active slot after %i power cuts in a row',
    async (count) => {
      for (const install of [fresh, upgraded]) {
        await using machine = await install()
        await cutPowerDuringBoots(machine, count)
        expect(await machine.powerOn()).toMatch(/active$/)
        await cutPowerDuringBoots(machine, 2)
        expect(await machine.powerOn()).toBe('active')
      }
    },
  )
})

describe('a power cut while muster records a successful boot', () => {
  it.each([
    ['active', upgraded, 0],
    ['passive', upgraded, 3],
    ['recovery', fresh, 3],
  ] as const)('leaves the machine bootable if the %s image was running', async (slot, install, before) => {
    for (const isBroken of slot === 'active' ? [false] : [false, true]) {
      for (let step = 0, isCut = true; isCut; step++) {
        await using machine = await install()
        await cutPowerDuringBoots(machine, before)
        expect(await machine.grub()).toBe(slot)
        isCut = await machine.files.isCut(step, false, () => machine.engine().cameUp())
        await machine.files.isCut(Number.POSITIVE_INFINITY, false, async () => undefined)
        if (step === 0) expect(isCut).toBe(true)
        if (isBroken) machine.broken.add('active')
        expect((await machine.powerOn()).split(' ').at(-1)).toBe(isBroken ? slot : 'active')
      }
    }
  })
})

describe('`muster boot restore`', () => {
  it.each([
    ['before', false],
    ['during', true],
  ])(
    'repairs the active slot on a second run if the power fails %s a step of the first run, no matter which step',
    async (_, isTorn) => {
      for (let step = 0, isCut = true; isCut; step++) {
        await using machine = await fresh()
        writeFileSync(machine.files.layout.active, Buffer.alloc(4_096))
        await machine.grub()
        isCut = await machine.files.isCut(step, isTorn, () => machine.engine().restore())
        await machine.files.isCut(Number.POSITIVE_INFINITY, false, async () => undefined)
        if ((await machine.grub()) === 'recovery') await machine.engine().restore()
        expect(await machine.powerOn()).toBe('active')
        expect(await machine.files.loads('active')).toEqual({ name: 'v1', behaviour: 'healthy' })
      }
    },
  )

  it('is refused unless the machine is running its recovery system', async () => {
    await using machine = await fresh()
    await machine.powerOn()
    await expect(machine.engine().restore()).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_UNSUPPORTED' })
  })
})

describe('in muster’s GRUB menu,', () => {
  it.each([
    ['fallback', 'passive'],
    ['recovery', 'recovery'],
    ['reset', 'recovery'],
  ])(
    'choosing the entry "%s" boots the %s image once, and the next boot uses the active slot again',
    async (entry, slot) => {
      await using machine = await upgraded()
      expect(await machine.powerOn(entry)).toBe(slot)
      expect(machine.commandLine).not.toContain('muster.fell')
      expect(machine.commandLine.includes('muster.reset=ask')).toBe(entry === 'reset')
      expect(await machine.powerOn()).toBe('active')
    },
  )

  it('the Kairos "statereset" entry boots only if `next_entry` in grubenv requests a reset, and only once', async () => {
    await using machine = await upgraded()
    expect(await machine.grub('statereset')).toBe('active')
    writeFileSync(machine.files.layout.grubenv, formatEnvBlock(new Map([['next_entry', 'statereset']])))
    expect(await machine.grub()).toBe('recovery')
    expect(machine.commandLine).toContain('kairos.reset')
    expect(await machine.grub()).toBe('active')
  })
})

describe('for compatibility with muster 0.1.0,', () => {
  it.each([
    ['0.1.0', releasedGrub('0.1.0')],
    ['current', GRUB_CONFIG],
  ])(
    'the %s grub.cfg keeps booting the active slot when the OS is upgraded from, and downgraded to, an image with muster 0.1.0',
    async (_, config) => {
      await using machine = await GrubMachine.installed({ active: old, passive: null, recovery: old, config })
      for (const [i, next] of [v1, old, null].entries()) {
        for (let boot = 0; boot < 4; boot++) expect(await machine.powerOn()).toBe('active')
        // An image with muster 0.1.0 never clears the boot counter.
        await cutPowerDuringBoots(machine, 2)
        if (next !== null) expect(await upgrade(machine, next, i + 1)).toBe('active')
      }
    },
  )

  it('GRUB falls back from a failing active slot straight to the recovery system if the passive slot’s image contains muster 0.1.0', async () => {
    await using machine = await GrubMachine.installed({ active: v1, passive: old, recovery: v1 })
    machine.broken.add('active')
    expect(await machine.powerOn()).toBe('active active active recovery active recovery')
  })

  it('a machine returns to its active slot after booting a recovery image that contains muster 0.1.0', async () => {
    await using machine = await GrubMachine.installed({ active: v1, passive: null, recovery: old })
    await cutPowerDuringBoots(machine, 3)
    expect([await machine.powerOn(), await machine.powerOn()]).toEqual(['recovery', 'active'])
  })

  it('a corrupt active slot is reported as bad after the 0.1.0 grub.cfg falls back to the passive slot', async () => {
    await using machine = await GrubMachine.installed({
      active: v2,
      passive: v1,
      recovery: v2,
      config: releasedGrub('0.1.0'),
    })
    const { active } = machine.files.layout
    writeFileSync(active, readFileSync(active).fill(0, 2_048))
    expect(await machine.powerOn()).toBe('passive')
    expect((await machine.engine().status()).slots[0]?.state).toBe('bad')
  })
})

it.each([
  ['0.1.0', releasedGrub('0.1.0')],
  ['current', GRUB_CONFIG],
])('the %s grub.cfg passes an image’s kernel arguments only to its own slot', async (_, config) => {
  await using machine = await GrubMachine.installed({ active: tuned, passive: v1, recovery: v1, config })
  await machine.grub()
  expect(machine.commandLine).toContain(' iommu=pt a=b;c')
  expect(await machine.grub('fallback')).toBe('passive')
  expect(machine.commandLine).not.toContain('iommu')
})
