/** Tests the OS upgrade backends against in-process fakes. slot-engine.slow.test.ts has the slower backends. */
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { ExecTool } from '../../../src/host/os/engines/exec.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import { putFile, useSharedDirectory } from '../../directories.ts'
import { BootcFake, OstreeFake, RpmOstreeFake } from './engines/deployments.ts'
import { by, failedWith } from './engines/fake.ts'
import { KairosAgentFake, RaucFake, RosFake, SnapFake, TalosFake } from './engines/fakes.ts'
import { k3osCases } from './engines/k3os-cases.ts'
import { K3osFake } from './engines/k3os-fake.ts'
import { KairosUkiFake } from './engines/kairos-uki.ts'
import { slotContract, type TestMachine } from './slot-engine.ts'

const fakes: readonly (readonly [
  string,
  () => TestMachine,
  Parameters<typeof slotContract>[0]['bootFailureReason'],
])[] = [
  ['RAUC with activate-installed=false', () => new RaucFake(false), 'died'],
  ['RAUC with its default configuration', () => new RaucFake(true), 'died'],
  ['ostree', () => new OstreeFake(), null],
  ['rpm-ostree with greenboot', () => new RpmOstreeFake(), 'died'],
  ['Atomic Host', () => new RpmOstreeFake(['atomic', 'host']), 'died'],
  ['bootc with greenboot', () => new BootcFake(), 'died'],
  ['bootc over composefs', () => new BootcFake('composefs'), 'died'],
  ['Ubuntu Core 16 and 18', () => new SnapFake(false), 'died'],
  ['Ubuntu Core 20 and later', () => new SnapFake(true), 'died'],
  ['kairos-agent with GRUB', () => new KairosAgentFake(), 'died'],
  ['kairos-agent with unified kernel images', () => new KairosUkiFake(), 'died'],
  ['Talos', () => new TalosFake(), 'unknown'],
  ['Talos before 1.13', () => new TalosFake('v1.12.4'), 'unknown'],
  ['RancherOS', () => new RosFake(), null],
]
for (const [name, machine, bootFailureReason] of fakes)
  slotContract({ name, bootFailureReason, machine: async () => machine() })

k3osCases(async () => new K3osFake())

it.each([
  [
    'stops with an error',
    'Installing from os\nlevel=fatal msg="Failed to run install"',
    /Failed to run install/,
  ],
  ['cannot copy the kernel', 'Installing from os\nlevel=error msg="copy vmlinuz: no space"', /no space/],
  ['does not start', '', /did not start/],
])(
  'staging a RancherOS image fails if the installer %s, although ros exits with code 0',
  async (_, log, why) => {
    const machine = new RosFake()
    onTestFinished(() => machine.remove())
    machine.failedLog = log
    const engine = await machine.engine()

    await expect(engine.stage(machine.target('v2'))).rejects.toThrow(why)

    expect(await engine.status()).toMatchObject({ staged: null, next: { slot: 'v1' } })
  },
)

it.each([
  ['Talos 1.12', () => new TalosFake('v1.12.4'), 'r.test/other:v1.12.4-v1'],
  ['Talos 1.13', () => new TalosFake('v1.13.2'), 'r.test/other:v1.13.2-v1'],
  ['RancherOS', () => new RosFake(), 'r.test/other:v1'],
])('another image of the running version is refused on %s before it is installed', async (_, make, ref) => {
  const machine = make()
  onTestFinished(() => machine.remove())

  await expect((await machine.engine()).stage(by(ref, 'v2'))).rejects.toThrow(/already runs/)

  expect(machine.called.join('\n')).not.toContain(ref)
})

it('an upgrade of Talos 1.13 is refused before the drain if talosctl has no `--no-reboot`', async () => {
  const machine = new TalosFake('v1.13.2')
  onTestFinished(() => machine.remove())
  machine.hasNoReboot = false

  await expect((await machine.engine()).prefetch?.(machine.target('v2'))).rejects.toMatchObject({
    hint: 'install talosctl 1.13.7 or later',
  })
})

it('an upgrade of Ubuntu Core is refused for a snap other than the kernel', async () => {
  const machine = new SnapFake(true)
  onTestFinished(() => machine.remove())
  const engine = await machine.engine()

  await expect(engine.stage(by('core22=2', 'v2'))).rejects.toThrow(/only the kernel snap, which is pc-kernel/)

  expect((await engine.status()).staged).toBeNull()
})

it.each([
  ['Talos v1.12.4', () => new TalosFake('v1.12.4')],
  ['Talos v1.13.2', () => new TalosFake('v1.13.2')],
  ['Ubuntu Core', () => new SnapFake(true)],
])('staging a new OS image on %s does not trigger a reboot', async (_, make) => {
  const machine = make()
  onTestFinished(() => machine.remove())
  const engine = await machine.engine()
  await engine.stage(machine.target('v2'))
  if (!engine.traits.armReboots) await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
  expect(machine.isGoingDown).toBe(false)
  if (engine.traits.armReboots) await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
  expect(await machine.boot()).toBe('v2')
})

it.each(['reboot', 'poweroff'])(
  'muster refuses to stage an OS image with kairos-agent if the Kairos configuration sets `upgrade.%s` to true',
  async (key) => {
    const machine = new KairosUkiFake()
    machine.config[`upgrade.${key}`] = 'true\n'
    onTestFinished(() => machine.remove())
    const engine = await machine.engine()
    for (const operation of ['prefetch', 'stage'] as const) {
      await expect(engine[operation]?.(machine.target('v2'))).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_LATER',
        message: expect.stringContaining(`upgrade: {${key}: true}`),
      })
    }
    expect(machine.called.filter((line) => line.includes(' upgrade '))).toEqual([])
  },
)

it('muster remounts the Kairos EFI partition read-only even if staging an OS image fails for lack of space', async () => {
  const machine = new KairosUkiFake()
  onTestFinished(() => machine.remove())
  const { digest } = machine.target('dies')
  await (await machine.engine()).stage(machine.target('dies'))
  await (await machine.engine()).arm({ attempt: 1, digest })
  expect(await machine.boot()).toBe('v1')
  Object.assign(machine.programs, { cp: () => failedWith('No space left on device') })
  const stage = (await machine.engine()).stage(machine.target('v2'))
  await expect(stage).rejects.toThrow(/No space left/)
  expect(machine.called.findLast((line) => line.startsWith('mount'))).toBe('mount -o remount,ro /efi')
})

describe('the `exec` OS upgrade backend reports an error if the custom update program', () => {
  const directory = useSharedDirectory()
  const start = async (script: string): Promise<ExecTool> => {
    const program = putFile(join(directory, 'program'), `#!/bin/sh\n${script}\n`, 0o755)
    return ExecTool.start(program, systemShell({ env: process.env, markerDirectory: directory }))
  }

  it.each([
    ['prints no JSON', 'echo hello', 'MUSTER_E_SLOT_ADAPTER', /no JSON/],
    ['prints JSON that lacks required fields', 'echo "{}"', 'MUSTER_E_SLOT_ADAPTER', /booted/],
    ['exits with code 1', 'echo "no disk" >&2; exit 1', 'MUSTER_E_SLOT_ADAPTER', /no disk/],
    ['exits with code 2 (unsupported subcommand)', 'exit 2', 'MUSTER_E_SLOT_UNSUPPORTED', /status/],
    ['exits with code 75 (temporary failure)', 'echo "locked" >&2; exit 75', 'MUSTER_E_SLOT_LATER', /locked/],
  ])('%s', async (_, script, code, why) => {
    const started = start(script)
    await expect(started).rejects.toMatchObject({ code })
    await expect(started).rejects.toThrow(why)
  })

  it('does not exist', async () => {
    const shell = systemShell({ env: process.env, markerDirectory: directory })
    await expect(ExecTool.start('/nowhere/slots', shell)).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_ADAPTER',
    })
  })
})
