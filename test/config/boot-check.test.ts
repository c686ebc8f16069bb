/** Runs config/boot-check.sh with a fake muster and systemctl, on the state file that a real engine writes. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { putFile, useEmptyDirectory } from '../directories.ts'
import { SnapperFake } from '../host/os/engines/snapper-fake.ts'

const SCRIPT = readFileSync(join(import.meta.dirname, '../../config/boot-check.sh'), 'utf8')
const directory = useEmptyDirectory()

describe('the boot check for health-checker and greenboot', () => {
  let machine: SnapperFake
  beforeEach(async () => {
    machine = new SnapperFake()
    const target = machine.target('v2')
    await (await machine.engine()).stage(target)
    await (await machine.engine()).arm({ attempt: 1, digest: target.digest })
    await machine.boot()
    return () => machine.remove()
  })

  function passes({ failing = '', args = ['check'] }): boolean {
    for (const name of ['muster', 'systemctl'])
      putFile(join(directory, name), `#!/bin/sh\nexit ${name === failing ? 1 : 0}\n`, 0o755)
    const script = SCRIPT.replace('/var/lib/muster/os/slots.json', machine.record)
    const env = { PATH: `${directory}:/usr/bin:/bin` }
    return spawnSync('sh', ['-c', script, 'boot-check', ...args], { env }).status === 0
  }

  it('passes in a new system only if muster is enabled and can run', () => {
    expect(passes({})).toBe(true)
    expect(passes({ failing: 'muster' })).toBe(false)
    expect(passes({ failing: 'systemctl', args: [] })).toBe(false)
  })

  it('passes after the upgrade is confirmed, even if muster cannot run', async () => {
    await (await machine.engine()).confirm(1)
    expect(passes({ failing: 'muster' })).toBe(true)
  })

  it('succeeds when health-checker stops its plugins', () => {
    expect(passes({ failing: 'muster', args: ['stop'] })).toBe(true)
  })
})
