/** The tests that run both on the fake k3OS and on the real k3os program. */
import { rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import { slotContract, stageOn, type TestMachine } from '../slot-engine.ts'

export const SYSTEM = '/k3os/system'
export const COMPONENTS = ['k3os', 'k3s', 'kernel'] as const
export type Component = (typeof COMPONENTS)[number]

/** The components of each release. v2 and v3 share a kernel. */
export const RELEASES: Readonly<Record<string, Readonly<Record<Component, string>>>> = {
  v1: { k3os: 'v1', k3s: 'v1.19', kernel: '5.4.1' },
  v2: { k3os: 'v2', k3s: 'v1.20', kernel: '5.4.2' },
  v3: { k3os: 'v3', k3s: 'v1.21', kernel: '5.4.2' },
}

export const releaseTarget = (ref: string): StageTarget => ({
  digest: ref,
  version: ref,
  path: null,
  size: null,
  ref,
})

export interface K3osMachine extends TestMachine {
  readonly shell: Shell
  readonly record: string
  /** Leaves the temporary symlink of an interrupted copy behind, which makes the next copy of this component fail. */
  breakCopy(component: Component): Promise<void>
}

/** Returns the version of each component that boots next. */
export async function selectedComponents(shell: Shell): Promise<Record<string, string>> {
  const selected: Record<string, string> = {}
  for (const component of COMPONENTS)
    selected[component] = (await shell.run('readlink', [`${SYSTEM}/${component}/current`])).stdout.trim()
  return selected
}

export function k3osCases(make: () => Promise<K3osMachine>): void {
  slotContract({ name: 'k3OS', bootFailureReason: null, machine: make })

  describe('on k3OS,', () => {
    let machine: K3osMachine
    beforeEach(async () => {
      machine = await make()
      return () => machine.remove?.()
    })

    async function prepare(release: string, attempt: number): Promise<void> {
      expect(await stageOn(machine, releaseTarget(release))).toBe('staged')
      await (await machine.engine()).arm({ attempt, digest: release })
    }

    /** Leaves a release staged as muster 0.8.0 did, which failed before it recorded anything. */
    async function stageUnrecorded(release: string): Promise<void> {
      await stageOn(machine, releaseTarget(release))
      for (const name of ['slots.json', 'k3os-before.json']) rmSync(join(dirname(machine.record), name))
    }

    it('a staged release does not count as booted, although `k3os --version` prints it', async () => {
      await prepare('v2', 1)

      expect((await machine.shell.run('k3os', ['--version'])).stdout).toBe('k3os version v2\n')
      expect(await (await machine.engine()).status()).toMatchObject({
        booted: { digest: 'v1' },
        trial: { isBooted: false },
      })
    })

    it('the running release counts as the target without an installation', async () => {
      expect(await stageOn(machine, releaseTarget('v1'))).toBe('running')
    })

    it('a rollback restores k3s, and keeps a kernel that both releases share', async () => {
      for (const [attempt, release] of ['v2', 'v3'].entries()) {
        await prepare(release, attempt)
        await machine.boot()
        await (await machine.engine()).confirm(attempt)
      }
      expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v3)

      await (await machine.engine()).rollback(1, 'all machines went back')

      expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v2)
    })

    it.each(COMPONENTS)(
      'a failed copy of the component %s changes nothing, and can be retried',
      async (component) => {
        await machine.breakCopy(component)

        await expect(stageOn(machine, releaseTarget('v2'))).rejects.toThrow(
          /reported success, but .*file exists/,
        )

        expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v1)
        await prepare('v2', 1)
        expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v2)
      },
    )

    it('an upgrade is refused while another release waits for a reboot', async () => {
      await stageUnrecorded('v2')

      await expect(stageOn(machine, releaseTarget('v3'))).rejects.toThrow('k3OS v2 is installed and waits')

      expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v2)
    })

    it('an upgrade that muster 0.8.0 began can be completed and rolled back', async () => {
      await stageUnrecorded('v2')
      await prepare('v2', 1)
      expect(await machine.boot()).toBe('v2')

      await (await machine.engine()).rollback(1, 'sick')

      expect(await selectedComponents(machine.shell)).toEqual(RELEASES.v1)
    })
  })
}
