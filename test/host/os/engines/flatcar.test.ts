/** Set CGPT_BIN=/path/to/cgpt to test with the real cgpt too. */

import { afterEach, describe, expect, it } from 'vitest'
import { leaveOut } from '../../../left-out.ts'
import { flatcarCases } from './flatcar-cases.ts'
import { type Disk, FakeDisk, partitionOn, RealDisk } from './flatcar-disk.ts'
import { FlatcarFake } from './flatcar-fake.ts'
import { realProgram } from './real.ts'

const cgpt = realProgram('CGPT_BIN')
const disks: readonly (readonly [string, () => Disk])[] = [
  ['a fake disk', () => new FakeDisk()],
  ['a fake NVMe disk', () => new FakeDisk('/dev/nvme0n1')],
  ...(cgpt === null ? [] : [['the real cgpt partition tool', () => new RealDisk(cgpt)] as const]),
]

if (cgpt === null) leaveOut('Flatcar OS upgrades work with the real cgpt partition tool', 'CGPT_BIN')

describe.each(disks)('on Flatcar with %s,', (_, make) => {
  const made: FlatcarFake[] = []
  afterEach(async () => {
    for (const machine of made.splice(0)) await machine.remove()
  })
  const start = (disk = make()): FlatcarFake => {
    const machine = new FlatcarFake(disk)
    made.push(machine)
    return machine
  }

  flatcarCases(async () => new FlatcarFake(make()))

  it('muster reports the slot USR-B as "empty" if no image has ever been written to that partition', async () => {
    const { slots, next } = await (await start().engine()).status()
    expect(slots.map(({ slot, state }) => [slot, state])).toEqual([
      ['USR-A', 'good'],
      ['USR-B', 'empty'],
    ])
    expect(next).toEqual({ slot: 'USR-A', once: false })
  })

  it('muster serves the OS image to update-engine on other local ports if the default ports are in use', async () => {
    const machine = start()
    machine.taken = [9_090, 9_092]
    await (await machine.engine()).stage(machine.target('v2'))
    expect(machine.called.join('\n')).toContain('--listen-port-1 9091 --listen-port-2 9093')
  })

  it('muster waits with staging while update_engine downloads an automatic update', async () => {
    const machine = start()
    machine.operation = 'UPDATE_STATUS_DOWNLOADING'
    await expect((await machine.engine()).stage(machine.target('v2'))).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_LATER',
    })
    expect(machine.called.join('\n')).not.toContain('flatcar-update')
  })

  it('the owner’s settings return when the daemon starts after a power cut during the download', async () => {
    const machine = start()
    const settings = await machine.settings()
    const { run } = machine.shell
    const cut = Promise.withResolvers<void>()
    machine.shell.run = async (program, args, options) => {
      const ended = await run(program, args, options)
      if (program !== 'flatcar-update') return ended
      cut.resolve()
      return new Promise(() => undefined)
    }
    void (await machine.engine()).stage(await machine.disconnect())
    await cut.promise
    await machine.boot()
    expect(await machine.settings()).toContain('SERVER=http://localhost')

    await (await machine.engine()).begin()

    expect(await machine.settings()).toBe(settings)
  })

  it('muster replaces its own update that still waits for a reboot', async () => {
    const machine = start()
    const settings = await machine.settings()
    const engine = await machine.engine()
    await engine.stage(machine.target('v2'))

    await engine.stage(machine.target('v3'))

    expect(await engine.status()).toMatchObject({ staged: { digest: machine.target('v3').digest } })
    await engine.unstage?.()
    expect([await machine.settings(), await machine.boot()]).toEqual([settings, 'v1'])
  })

  it('a rollback makes the previous partition bootable even if it is not marked as successful', async () => {
    const disk = make()
    const machine = start(disk)
    const engine = await machine.engine()
    await engine.stage(machine.target('v2'))
    await engine.arm({ attempt: 1, digest: machine.target('v2').digest })
    await machine.boot()
    await machine.awaitBootMark()
    output(disk, 'add', '-S', '0', '-T', '0', partitionOn(disk, 3))

    await engine.rollback(1, 'sick')

    expect(await machine.boot()).toBe('v1')
  })

  it('muster refuses to stage an OS image while the Flatcar Linux Update Operator is running', async () => {
    const machine = start()
    machine.hasOperator = true
    await expect((await machine.engine()).stage(machine.target('v2'))).rejects.toThrow(/update operator/)
    expect(await machine.boot()).toBe('v1')
  })

  it('`cgpt` reads and sets a partition’s GPT boot attributes', () => {
    const disk = make()
    start(disk)
    const at = (number: number): string => partitionOn(disk, number)
    const attributes = (): string[] =>
      [3, 4].map((number) => /Attr: (.+)\n$/.exec(output(disk, 'show', at(number)))?.[1] ?? '')
    expect(attributes()).toEqual(['priority=1 tries=0 successful=1', 'priority=0 tries=0 successful=0'])
    output(disk, 'add', '-S', '0', '-T', '2', at(4))
    output(disk, 'prioritize', at(4))
    expect(attributes()).toEqual(['priority=1 tries=0 successful=1', 'priority=2 tries=2 successful=0'])
    const tried = [1, 2, 3].map(() => output(disk, 'next', disk.device).slice(0, 8))
    expect(tried).toEqual(['e03dd35c', 'e03dd35c', '7130c94a'])
    output(disk, 'prioritize', at(3))
    expect(attributes()).toEqual(['priority=2 tries=0 successful=1', 'priority=1 tries=0 successful=0'])
    // `cgpt find` omits the "p" in names such as /dev/nvme0n1p4, so muster uses /dev/disk/by-partlabel instead.
    expect(output(disk, 'find', '-l', 'USR-B', disk.device)).toBe(`${disk.device}4\n`)
    expect(disk.cgpt(['show', '/dev/none'])).toMatchObject({
      exitCode: 1,
      stderr: 'ERROR: cgpt show: unable to access device /dev/none: No such file or directory\n',
    })
  })
})

function output(disk: Disk, ...args: readonly string[]): string {
  const ended = disk.cgpt(args)
  const { exitCode = 0, stdout = '', stderr } = typeof ended === 'string' ? { stdout: ended } : ended
  expect([exitCode, stderr ?? '']).toEqual([0, ''])
  return stdout
}
