/** PATH has only fakes, so nothing here can reach this computer's own programs. */
import { globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it, vi } from 'vitest'
import { powerSwitch } from '../../../src/features/shutdown/power-off.ts'
import { useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()
beforeEach(() => {
  for (const name of ['systemctl', 'poweroff', 'own'])
    writeFileSync(join(root, name), `#!/bin/sh\necho ${name} "$@" >>${root}/ran\n`, { mode: 0o755 })
  // A bug that ignores the given environment must not power off the test host.
  vi.stubEnv('PATH', root)
  return () => vi.unstubAllEnvs()
})

const ran = (): string => readFileSync(join(root, 'ran'), 'utf8')
const limits = (): string[] => globSync(join(root, 'run/**/*.conf')).map((path) => readFileSync(path, 'utf8'))

it('before powering off, muster lowers systemd’s stop timeouts to fit the shutdown deadline, and restores the timeouts if the machine stays on', async () => {
  mkdirSync(join(root, 'run/systemd/system'), { recursive: true })
  const power = powerSwitch({ PATH: root }, root)
  expect(await power.powerOff(30_000)).toBeNull()
  expect(ran()).toBe('systemctl daemon-reload\nsystemctl poweroff --ignore-inhibitors\n')
  expect(limits().sort().join()).toMatch(/DefaultTimeoutStopSec=10\n.*JobTimeoutSec=15\n/s)
  await power.powerOff(3_600_000)
  expect(limits().join()).toContain('DefaultTimeoutStopSec=90\n')
  await power.undo()
  expect(limits()).toEqual([])
})

it('on a machine without systemd, muster powers off by running `poweroff` or the program in MUSTER_POWEROFF, and returns an error if the program is missing', async () => {
  await powerSwitch({ PATH: root }, root).powerOff(30_000)
  await powerSwitch({ PATH: root, MUSTER_POWEROFF: 'own' }, root).powerOff(30_000)
  expect(ran()).toBe('poweroff\nown\n')
  expect(await powerSwitch({ PATH: root, MUSTER_POWEROFF: 'missing' }, root).powerOff(30_000)).toContain(
    'ENOENT',
  )
})

it('muster powers off even if it cannot write systemd’s stop timeouts', async () => {
  mkdirSync(join(root, 'run/systemd/system'), { recursive: true })
  writeFileSync(join(root, 'run/systemd/system/poweroff.target.d'), 'a file in place of the directory')
  expect(await powerSwitch({ PATH: root }, root).powerOff(30_000)).toBeNull()
  expect(ran()).toBe('systemctl poweroff --ignore-inhibitors\n')
})
