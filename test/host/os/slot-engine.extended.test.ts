/** Tests the OS upgrade backends against in-process fakes. slot-engine.slow.test.ts has the slower backends. */
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { ExecTool } from '../../../src/host/os/engines/exec.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import { putFile, useSharedDirectory } from '../../directories.ts'
import { BootcFake, OstreeFake, RpmOstreeFake } from './engines/deployments.ts'
import { failedWith } from './engines/fake.ts'
import { K3osFake, KairosAgentFake, RaucFake, RosFake, SnapFake, TalosFake } from './engines/fakes.ts'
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
  ['k3OS', () => new K3osFake(), null],
]
for (const [name, machine, bootFailureReason] of fakes)
  slotContract({ name, bootFailureReason, machine: async () => machine() })

it('staging a k3OS image fails if the upgrade command exits with code 0 but leaves the old version set to boot next', async () => {
  const machine = new K3osFake()
  machine.isFull = true
  onTestFinished(() => machine.remove())
  const engine = await machine.engine()
  await expect(engine.stage(machine.target('v2'))).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_ADAPTER',
    message: expect.stringMatching(/next boot is set to v1 instead of v2/),
  })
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
  if (!engine.declares.armReboots) await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
  expect(machine.isGoingDown).toBe(false)
  if (engine.declares.armReboots) await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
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
    return ExecTool.start(program, systemShell({ env: process.env, notes: directory }))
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
    const shell = systemShell({ env: process.env, notes: directory })
    await expect(ExecTool.start('/nowhere/slots', shell)).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_ADAPTER',
    })
  })
})
