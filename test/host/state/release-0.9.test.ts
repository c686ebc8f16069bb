/** Reads the stored formats that are new in release 0.9.0. level-19.test.ts covers deferred rollouts. */
import { cpSync, existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readLastStart } from '../../../src/host/distribution/kubernetes/start/last-start.ts'
import { FlatcarTool } from '../../../src/host/os/engines/flatcar.ts'
import { K3osTool } from '../../../src/host/os/engines/k3os.ts'
import { refusePendingChange } from '../../../src/host/os/engines/pending-change.ts'
import { startGuardedCommandDrain } from '../../../src/host/os/guarded-commands/drain.ts'
import { BootedImage } from '../../../src/host/os/rollout-step/booted-image.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import { testDirectory } from '../../directories.ts'
import { RELEASES as FLATCAR_RELEASES } from '../os/engines/flatcar-cases.ts'
import { FlatcarFake } from '../os/engines/flatcar-fake.ts'
import { selectedComponents } from '../os/engines/k3os-cases.ts'
import { K3osFake } from '../os/engines/k3os-fake.ts'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/0.9.0')

/** Copies a file or directory of the fixture, for readers that delete what they have read. */
function copyOf(name: string): string {
  const copy = join(testDirectory(), name)
  cpSync(join(FIXTURE, name), copy, { recursive: true })
  return copy
}

it('a plan of release 0.9.0 has a valid certificate, and counts the token rotations that an agent has missed', async () => {
  // Any identity can verify a plan.
  const identity = join(FIXTURE, '../level-19/server/identity')
  const { plan } = await openFixtureState(join(FIXTURE, 'server'), identity)
  const agent = plan.members.find(({ role }) => role === 'agent')
  expect(plan.missedRotations).toEqual([{ node: agent?.id, count: 2 }])
})

it('an agent knows that release 0.9.0 started a substitute for its own k3s binary', () => {
  expect(readLastStart(FIXTURE)).toMatchObject({ role: 'agent', isSubstitute: true })
})

it('a machine is uncordoned if release 0.9.0 drained it for a departure that did not happen', async () => {
  const markerPath = copyOf('departure.drained')
  const drainer = { drain: vi.fn(), uncordon: vi.fn() }

  const drain = startGuardedCommandDrain({ markerPath, drainer, heldLock: () => null })
  onTestFinished(() => drain.stop())

  await expect.poll(() => existsSync(markerPath)).toBe(false)
  expect(drainer.uncordon).toHaveBeenCalledOnce()
})

it('the image that release 0.9.0 recorded as booted counts as running until the next reboot', async () => {
  const machine = new K3osFake()
  onTestFinished(() => machine.remove())
  const engine = await machine.engine()
  const image = new BootedImage(engine, join(FIXTURE, 'k3os'))

  await engine.stage(machine.target('v2'))
  machine.files.set('/etc/os-release', 'VERSION_ID="v2"\n')

  expect((await image.status()).booted).toMatchObject({ digest: 'v1', version: 'v1' })
  await machine.boot()
  expect((await image.status()).booted).toMatchObject({ digest: 'v2', version: 'v2' })
})

it('a k3OS machine returns to the components that release 0.9.0 saved before an upgrade', async () => {
  const machine = new K3osFake()
  onTestFinished(() => machine.remove())
  await (await machine.engine()).stage(machine.target('v2'))

  await new K3osTool(machine.shell, copyOf('k3os')).undoStage()

  expect(await selectedComponents(machine.shell)).toEqual({ k3os: 'v1', k3s: 'v1.19', kernel: '5.4.1' })
})

it('a Flatcar machine returns to the settings that release 0.9.0 saved before an upgrade', async () => {
  const machine = new FlatcarFake()
  onTestFinished(() => machine.remove())
  await (await machine.engine()).stage(machine.target('v2'))

  await new FlatcarTool(machine.shell, copyOf('flatcar-staged')).undoStage()

  expect(JSON.parse(await machine.settings())).toMatchObject({
    config: expect.arrayContaining([
      'SERVER=http://updates.example.org/',
      'PCR_POLICY_SERVER=http://pcr.example.org/',
    ]),
    unit: 'masked\n',
    rebootRequired: '',
  })
})

it.each([
  { content: 'unchanged', release: FLATCAR_RELEASES.missing, state: 'good' },
  { content: 'overwritten', release: FLATCAR_RELEASES.unsigned, state: 'empty' },
])(
  'after an interrupted Flatcar upgrade of release 0.9.0, an $content spare partition is $state',
  async ({ release, state }) => {
    const machine = new FlatcarFake()
    onTestFinished(() => machine.remove())
    await machine.shell.run('flatcar-update', ['--to-version', FLATCAR_RELEASES.v2])
    await machine.boot()
    await machine.shell.run('flatcar-update', ['--to-version', release])
    const tool = new FlatcarTool(machine.shell, copyOf('flatcar-interrupted'))

    await tool.undoStage()

    expect((await tool.observe()).slots[0]).toMatchObject({ slot: 'USR-A', state })
  },
)

it('a daemon that is updated without a reboot recognises the slot that release 0.9.0 selected', async () => {
  const shell = systemShell({ env: {}, markerDirectory: join(FIXTURE, 'flatcar-staged') })
  const check = (slot: string) => refusePendingChange(shell, { slot, noun: 'update', discardCommand: '' })

  await expect(check('USR-B')).resolves.toBeUndefined()
  await expect(check('USR-A')).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_LATER' })
})
