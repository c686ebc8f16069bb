/** Runs config/boot-check.sh with a fake muster and systemctl, on the state file that a real engine writes. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { writeRolloutStep } from '../../src/host/os/rollout-step/record-file.ts'
import { RolloutStepRecord } from '../../src/host/os/rollout-step/rollout-step.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { SnapperFake } from '../host/os/engines/snapper-fake.ts'
import type { Version } from '../host/os/slot-engine.ts'

const SCRIPT = readFileSync(join(import.meta.dirname, '../../config/boot-check.sh'), 'utf8')
const directory = useEmptyDirectory()

describe('the boot check for health-checker and greenboot', () => {
  let machine: SnapperFake
  beforeEach(() => {
    machine = new SnapperFake()
    return () => machine.remove()
  })

  async function bootUpgrade(version: Version): Promise<void> {
    const engine = await machine.engine()
    const target = machine.target(version)
    await engine.stage(target)
    await engine.arm({ attempt: 1, digest: target.digest })
    const { bootId } = await engine.status()
    const state = { kind: 'down', attempt: 1, bootId, undoes: null } as const
    await writeRolloutStep(dirname(machine.record), { state, image: null, isDrained: true, retried: null })
    await machine.boot()
  }

  function passes({ failing = '', args = ['check'] }): boolean {
    for (const name of ['muster', 'systemctl'])
      putFile(join(directory, name), `#!/bin/sh\nexit ${name === failing ? 1 : 0}\n`, 0o755)
    const script = SCRIPT.replaceAll('/var/lib/muster/os', dirname(machine.record))
    const env = { PATH: `${directory}:/usr/bin:/bin` }
    return spawnSync('sh', ['-c', script, 'boot-check', ...args], { env }).status === 0
  }

  it('passes in a new system only if muster is enabled and can run', async () => {
    await bootUpgrade('v2')
    expect(passes({})).toBe(true)
    expect(passes({ failing: 'muster' })).toBe(false)
    expect(passes({ failing: 'systemctl', args: [] })).toBe(false)
  })

  it('passes after the upgrade is confirmed, even if muster cannot run', async () => {
    await bootUpgrade('v2')
    await (await machine.engine()).confirm(1)
    expect(passes({ failing: 'muster' })).toBe(true)
  })

  it('passes after a fallback, even if the owner has disabled muster since', async () => {
    await bootUpgrade('dies')
    const status = await (await machine.engine()).status()
    expect(status.fallback).not.toBeNull()
    await new RolloutStepRecord(dirname(machine.record), () => undefined).observe(status)
    expect(passes({ failing: 'systemctl' })).toBe(true)
  })

  it('passes if muster has never run', () => {
    expect(passes({ failing: 'systemctl' })).toBe(true)
  })

  it('succeeds when health-checker stops its plugins', async () => {
    await bootUpgrade('v2')
    expect(passes({ failing: 'muster', args: ['stop'] })).toBe(true)
  })
})
