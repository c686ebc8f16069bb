/**
 * Uses fake snapshots, and also real ones if the kernel has btrfs and snapper is installed or set in SNAPPER_BIN.
 * transactional-update is a fake here, and real in microos.slow.test.ts.
 */

import { readFileSync } from 'node:fs'
import { describe, expect, it, onTestFinished } from 'vitest'
import { leaveOut } from '../../../left-out.ts'
import { slotContract } from '../slot-engine.ts'
import { installedProgram, realProgram } from './real.ts'
import { SnapperFake } from './snapper-fake.ts'
import { FakeSnapshots, RealSnapshots, type Snapshots } from './snapshots.ts'

const hasBtrfs = /\bbtrfs$/m.test(readFileSync('/proc/filesystems', 'utf8'))
const snapper = realProgram('SNAPPER_BIN') ?? (hasBtrfs ? installedProgram('snapper') : null)
const kinds: readonly (readonly [string, () => Snapshots])[] = [
  ['fake Btrfs snapshots', () => new FakeSnapshots()],
  ...(snapper === null ? [] : [['the real snapper tool', () => new RealSnapshots(snapper)] as const]),
]

if (snapper === null) leaveOut('on the real snapper', 'SNAPPER_BIN, or a kernel with btrfs')

describe.each(kinds)('on openSUSE with %s,', (_, make) => {
  slotContract({
    name: 'transactional-update',
    bootFailureReason: 'died',
    machine: async () => new SnapperFake(make()),
  })

  it('muster reports the numbers of the failed and the restored Btrfs snapshot after a new image fails to boot', async () => {
    const machine = new SnapperFake(make())
    onTestFinished(() => machine.remove())
    const target = machine.target('dies')
    await (await machine.engine()).stage(target)
    await (await machine.engine()).arm({ attempt: 1, digest: target.digest })
    await machine.boot()
    const { fallback } = await (await machine.engine()).status()
    expect(fallback?.evidence).toMatch(/^health-checker went back from 2 to 1;/)
  })

  it('the health-checker service does not boot a Btrfs snapshot that muster has abandoned in a rollback', async () => {
    const machine = new SnapperFake(make())
    onTestFinished(() => machine.remove())
    const target = machine.target('v2')
    await (await machine.engine()).stage(target)
    await (await machine.engine()).arm({ attempt: 1, digest: target.digest })
    expect(await machine.boot()).toBe('v2')
    await (await machine.engine()).rollback(1, 'sick')
    machine.failsHealthCheck = true
    expect(await machine.boot()).toBe('v1')
  })

  it('`snapper list` shows the default and active Btrfs snapshots, and `snapper rollback` selects the snapshot that boots next', () => {
    const snapshots = make()
    try {
      const listed = (): unknown => {
        const output = snapshots.snapper(['--jsonout', 'list'])
        const { root } = JSON.parse(typeof output === 'string' ? output : (output.stdout ?? ''))
        return root.map((each: Record<string, unknown>) => [each.number, each.default, each.active])
      }
      expect(listed()).toEqual([
        [0, false, false],
        [1, true, true],
      ])
      expect(snapshots.add()).toBe(2)
      expect(listed()).toEqual([
        [0, false, false],
        [1, false, true],
        [2, true, false],
      ])
      expect(snapshots.boot()).toBe(2)
      expect(listed()).toEqual([
        [0, false, false],
        [1, false, false],
        [2, true, true],
      ])
      const back = snapshots.snapper(['rollback', '1'])
      expect(typeof back === 'string' ? back : back.stdout).toMatch(
        /^Setting default subvolume to snapshot 1\.$/m,
      )
      expect(snapshots.snapper(['rollback', '1'])).toMatchObject({
        exitCode: 1,
        stderr: 'Active snapshot is already default snapshot.\n',
      })
      expect(snapshots.boot()).toBe(1)
    } finally {
      snapshots.remove()
    }
  })
})
