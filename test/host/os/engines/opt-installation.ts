/** Tests of the manual's installation in /opt, on machines with real update programs and a real systemd. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { writeRolloutStep } from '../../../../src/host/os/rollout-step/record-file.ts'
import { stagedImageError } from '../../../../src/host/os/rollout-step/staged-image-check.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import { putFile } from '../../../directories.ts'
import { stageOn, type TestMachine, type Version } from '../slot-engine.ts'
import type { SystemdMachine } from './real-systemd.ts'

interface RealSystem extends TestMachine {
  readonly machine: SystemdMachine
  readonly shell: Shell
  remove(): Promise<void>
}

const ROOT = join(import.meta.dirname, '../../../..')

/** A fake muster that cannot run in version v3 of the OS. */
const MUSTER = `#!/bin/sh
[ "$(cat /usr/share/os-version)" != v3 ] || { echo 'libstdc++.so.6 is missing' >&2; exit 127; }
[ "$1" != up ] || { systemd-notify --ready; exec sleep infinity; }
`

/** Packs the fake muster with the real service and boot check, and installs it with the manual's commands. */
async function installInOpt({ machine }: RealSystem): Promise<void> {
  const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8')
  const put = (file: string, text: string): string => putFile(join(machine.directory, 'm', file), text, 0o755)
  put('bin/muster', MUSTER)
  put('lib/systemd/system/muster.service', read('config/muster.service'))
  put('share/muster/boot-check.sh', read('config/boot-check.sh'))

  const [, section = ''] = /^## Install in \/opt$(.*?)^## /ms.exec(read('docs/other-platforms.md')) ?? []
  const commands = Array.from(section.matchAll(/```sh\n(.*?)```/gs), ([, block]) => block).join('')
  await machine.sh(
    `cd /lab; tar -czf muster-1-linux-x64.tar.gz m\n${commands}\nsystemctl enable --now muster`,
  )
  // The test's engine keeps slots.json in /lab.
  await machine.sh('ln -s /lab /var/lib/muster/os')
}

export function optInstallationTests(start: () => Promise<RealSystem>): void {
  describe('muster that is installed in /opt as the manual says', () => {
    let os: RealSystem
    beforeEach(async () => {
      os = await start()
      onTestFinished(() => os.remove())
      await installInOpt(os)
    })

    const imageError = async () =>
      stagedImageError(await os.engine(), {
        shell: os.shell,
        mountPoint: '/mnt',
        log: (...words) => expect.fail(JSON.stringify(words)),
      })

    async function stageAndArm(version: Version): Promise<void> {
      await stageOn(os, os.target(version))
      await (await os.engine()).arm({ attempt: 1, digest: os.target(version).digest })
      const state = { kind: 'down', attempt: 1, bootId: null, undoes: null } as const
      await writeRolloutStep(os.machine.directory, { state, image: null, isDrained: true, retried: null })
    }

    it('starts again after a reboot and after an upgrade', async () => {
      expect(await os.machine.sh('bash -lc "command -v muster"')).toBe('/opt/bin/muster\n')
      await os.boot()
      expect(await os.machine.sh('systemctl is-active muster')).toBe('active\n')

      await stageOn(os, os.target('v2'))
      expect(await imageError()).toBeNull()
      await stageAndArm('v2')
      expect(await os.boot()).toBe('v2')
      expect(await os.machine.sh('systemctl is-active muster')).toBe('active\n')
    })

    it('rejects a new system in which it cannot run', async () => {
      await stageOn(os, os.target('v3'))
      expect((await imageError())?.message).toMatch(/its muster does not start.*libstdc/)
    })

    // greenboot tries the new system three times.
    it('makes the machine fall back from a new system in which it cannot run', {
      timeout: 1_800_000,
    }, async () => {
      await stageAndArm('v3')
      expect(await os.boot()).toBe('v1')
      expect((await (await os.engine()).status()).fallback).toMatchObject({ attempt: 1, reason: 'died' })
      expect(await os.machine.sh('systemctl is-active muster')).toBe('active\n')
    })
  })
}
