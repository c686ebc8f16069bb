/** The tests that run both on the fake Flatcar and on Flatcar's real update programs. */
import { rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import { slotContract, type TestMachine, type Version } from '../slot-engine.ts'

/** The release server has a wrongly signed payload for `unsigned`, and nothing for `missing`. */
export const RELEASES = {
  v1: '4001.0.0',
  v2: '4002.0.0',
  v3: '4003.0.0',
  dies: '4004.0.0',
  unsigned: '4005.0.0',
  missing: '4006.0.0',
} as const

export const OWNERS_CONFIG =
  'SERVER=http://updates.example.org/\nPCR_POLICY_SERVER=http://pcr.example.org/\nGROUP=lts\n'

export const releaseTarget = (name: keyof typeof RELEASES): StageTarget => ({
  digest: RELEASES[name],
  version: RELEASES[name],
  path: null,
  size: null,
  ref: RELEASES[name],
})

export const releaseName = (version: string): string =>
  Object.entries(RELEASES).find(([, release]) => release === version)?.[0] ?? version

export interface FlatcarMachine extends TestMachine {
  readonly shell: Shell
  readonly record: string
  settings(): Promise<string>
  /** Waits until update_engine has marked the booted partition as good, unless the service is stopped. */
  awaitBootMark(): Promise<void>
}

/** Describes everything outside the partitions that flatcar-update changes. */
export async function flatcarSettings(shell: Shell): Promise<string> {
  return JSON.stringify({
    config: (await shell.read('/etc/flatcar/update.conf'))?.split('\n').sort(),
    unit: (await shell.run('systemctl', ['is-enabled', 'update-engine.service'])).stdout,
    rebootRequired: await shell.read('/run/reboot-required'),
    download: (await shell.read('/var/tmp/flatcar-update/flatcar_production_update.gz')) !== null,
  })
}

export function flatcarCases(make: () => Promise<FlatcarMachine>): void {
  slotContract({ name: 'Flatcar', bootFailureReason: 'died', machine: make })

  describe('update_engine:', () => {
    let machine: FlatcarMachine
    beforeEach(async () => {
      machine = await make()
      return () => machine.remove?.()
    })

    const run = (program: string, ...args: readonly string[]) =>
      runOrThrow(machine.shell, program, args, { timeoutMs: STAGE_TIMEOUT_MS })
    const stage = async (name: keyof typeof RELEASES) => (await machine.engine()).stage(releaseTarget(name))
    const status = async () => (await machine.engine()).status()
    const states = async () => (await status()).slots.map(({ state }) => state)

    async function prepare(version: Version): Promise<void> {
      await stage(version)
      await (await machine.engine()).arm({ attempt: 1, digest: RELEASES[version] })
    }

    async function upgradeAndConfirm(): Promise<void> {
      await prepare('v2')
      await machine.boot()
      await (await machine.engine()).confirm(1)
    }

    it('a rollback right after the boot outlasts the moment when the booted partition gets top priority', async () => {
      await prepare('v2')
      await machine.boot()

      await (await machine.engine()).rollback(1, 'sick')
      await machine.awaitBootMark()

      expect(await machine.boot()).toBe('v1')
    })

    it('a rollback that the system has reversed takes effect when it is repeated', async () => {
      await prepare('v2')
      await machine.boot()
      await (await machine.engine()).rollback(1, 'sick')
      await run('flatcar-setgoodroot')

      await (await machine.engine()).rollback(1, 'sick')

      expect(await machine.boot()).toBe('v1')
    })

    it('a wrongly signed payload fails for good, and its partition is no longer flagged as bootable', async () => {
      await upgradeAndConfirm()
      const settings = await machine.settings()

      await expect(stage('unsigned')).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_IMAGE',
        hint: expect.stringContaining('journalctl -u update-engine'),
      })

      expect(await states()).toEqual(['empty', 'good'])
      expect(await machine.settings()).toBe(settings)
      await prepare('v3')
      expect(await machine.boot()).toBe('v3')
    })

    it('an unknown release fails for good, and keeps the fallback partition and the settings', async () => {
      await upgradeAndConfirm()
      await run('sed', '-i', 's,^SERVER=.*,SERVER=http://other.example.org/,', '/etc/flatcar/update.conf')
      const settings = await machine.settings()

      await expect(stage('missing')).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_IMAGE',
        message: expect.stringContaining('does not have 4006.0.0'),
      })

      expect(await states()).toEqual(['good', 'good'])
      expect(await machine.settings()).toBe(settings)
    })

    it('a cancelled upgrade restores the owner’s server, masked service and request for a reboot', async () => {
      await run('systemctl', 'mask', '--now', 'update-engine.service')
      await run('touch', '/run/reboot-required')
      const settings = await machine.settings()
      await prepare('v2')
      expect(await machine.settings()).not.toBe(settings)

      await (await machine.engine()).rollback(1, 'cancelled')

      expect(await machine.settings()).toBe(settings)
      expect(await machine.boot()).toBe('v1')
    })

    it('the owner’s settings return when the daemon starts after a fallback', async () => {
      const settings = await machine.settings()
      await prepare('dies')
      expect(await machine.boot()).toBe('v1')

      await (await machine.engine()).begin()

      expect(await machine.settings()).toBe(settings)
    })

    it('automatic updates stay disabled if the daemon restarts during or after a successful upgrade', async () => {
      const steps = [
        () => stage('v2'),
        async () => (await machine.engine()).arm({ attempt: 1, digest: RELEASES.v2 }),
        () => machine.boot(),
        async () => (await machine.engine()).confirm(1),
      ]
      for (const step of steps) {
        await step()
        await (await machine.engine()).begin()
        expect(await machine.settings()).toContain('SERVER=disabled')
      }
    })

    it('an upgrade that muster 0.8.0 staged without saving the settings can be cancelled', async () => {
      await prepare('v2')
      rmSync(join(dirname(machine.record), 'flatcar-before.json'))

      await (await machine.engine()).rollback(1, 'cancelled')

      expect(await machine.shell.read('/run/reboot-required')).toBeNull()
      expect(await machine.boot()).toBe('v1')
    })

    it('an upgrade is refused while another update waits for a reboot, and works once that is discarded', async () => {
      await run('flatcar-update', '--to-version', RELEASES.v3)
      const before = await status()
      const refusal = await prepare('v2').catch((error) => error)
      expect(refusal).toMatchObject({ code: 'MUSTER_E_SLOT_LATER' })
      expect(await status()).toEqual(before)

      for (const command of /`(.*)`/.exec(refusal.hint)?.[1]?.split(' && ') ?? []) {
        const [program = '', ...args] = command.split(' ')
        await run(program, ...args)
      }
      await prepare('v2')
      expect(await machine.boot()).toBe('v2')
    })

    it('a machine does not count as upgraded if another update has replaced the staged release', async () => {
      await prepare('v2')
      await run('update_engine_client', '-reset_status')
      await run('flatcar-update', '--to-version', RELEASES.v3)
      expect(await machine.boot()).toBe('v3')

      expect(await status()).toMatchObject({
        booted: { digest: null, version: RELEASES.v3 },
        trial: null,
        fallback: { attempt: 1 },
      })
    })

    it('a rollback is refused if another update has overwritten the previous release', async () => {
      await prepare('v2')
      await machine.boot()
      await run('flatcar-update', '--to-version', RELEASES.v3)

      await expect((await machine.engine()).rollback(1, 'sick')).rejects.toThrow(
        /overwritten the previous system/,
      )
    })
  })
}
