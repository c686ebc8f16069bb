import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { rebootMachine } from '../../../../src/host/os/rollout-step/reboot.ts'
import { useEmptyDirectory } from '../../../directories.ts'
import { failedWith } from '../engines/fake.ts'
import { RaucFake, TalosFake } from '../engines/fakes.ts'

const root = useEmptyDirectory()

it.each([
  ['systemd', 'run/systemd/system', 'systemctl reboot'],
  ['OpenRC', 'run/openrc', 'reboot'],
  ['an init system other than systemd or OpenRC', 'run', 'reboot'],
])(
  'on a machine with %s, muster reboots with the init system’s own command, and reports an error if the command fails',
  async (_, sign, command) => {
    mkdirSync(join(root, sign), { recursive: true })
    const machine = new RaucFake(false)
    Object.assign(machine.programs, { systemctl: () => '', reboot: () => '' })
    await rebootMachine(await machine.engine(), machine.shell, root)
    expect(machine.called).toEqual([command])
    Object.assign(machine.programs, {
      systemctl: () => failedWith('denied'),
      reboot: () => failedWith('denied'),
    })
    const refused = rebootMachine(await machine.engine(), machine.shell, root)
    await expect(refused).rejects.toThrow(`${command} exited with code 1: denied`)
    await machine.remove()
  },
)

it('muster reboots a Talos machine by running `talosctl reboot`', async () => {
  const machine = new TalosFake()
  const engine = await machine.engine()
  machine.called.length = 0
  await rebootMachine(engine, machine.shell, root)
  expect(machine.called).toEqual(['talosctl -n 10.0.0.2 reboot --wait=false'])
  await machine.remove()
})
