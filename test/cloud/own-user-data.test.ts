/** Tests that muster starts regardless of the user's other cloud-config settings. */
import { expect, it } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import {
  bootWith,
  cloudInitStatus,
  expectCloudInitDone,
  readyStatus,
  reboot,
  shell,
  unitState,
  untilLogged,
  useCloud,
  WAIT,
} from './helpers.ts'

const cloud = useCloud()
const route = (action: 'add' | 'del'): string =>
  `ip route ${action} unreachable ${cloud().origin.host.address}`

async function expectInstalled(machine: DebianMachine): Promise<void> {
  await readyStatus(machine)
  await expect
    .poll(() => unitState(machine, 'muster-install'), { timeout: WAIT.timeoutMs })
    .toBe('disabled inactive')
  expect(await unitState(machine, 'muster')).toBe('enabled active')
  expect(await shell(machine, 'cd /usr/bin; ls arping restic rsync')).toBe('arping\nrestic\nrsync')
}

it.each<[string, 'done' | 'error', () => object]>([
  ['the last runcmd entry fails', 'error', () => ({ runcmd: ['test -e /missing'] })],
  [
    'runcmd calls `muster version` and then `exit 0`',
    'done',
    () => ({ runcmd: ['set -e', 'muster version', 'test ! -e /var/lib/muster/identity', 'exit 0'] }),
  ],
  ['a write_files entry fails', 'error', () => ({ write_files: [{ path: '/a', owner: 'missing' }] })],
  [
    'bootcmd fails and cloud_final_modules lists no script modules',
    'error',
    () => ({ cloud_final_modules: ['final-message'], bootcmd: ['exit 1'] }),
  ],
  ['downloads fail until runcmd runs', 'done', () => ({ bootcmd: [route('add')], runcmd: [route('del')] })],
  [
    'runcmd blocks until muster’s service is active',
    'done',
    () => ({ runcmd: ['until systemctl is-active --quiet muster; do sleep 5; done'] }),
  ],
])('muster starts on a VM even if %s (cloud-init then reports "%s")', async (_, status, keys) => {
  const machine = await bootWith(cloud(), keys())
  await expectInstalled(machine)
  expect((await cloudInitStatus(machine)).stdout).toContain(`status: ${status}`)
})

it('muster’s service stays disabled after `systemctl disable`, even if cloud-init reruns user scripts at every boot', async () => {
  const machine = await bootWith(cloud(), {
    cloud_final_modules: [['scripts-user', 'always']],
    runcmd: ['echo boot >>/var/log/boots'],
  })
  await expectInstalled(machine)
  await shell(machine, 'systemctl disable muster')
  await reboot(machine)
  await expectCloudInitDone(machine)
  expect(await shell(machine, 'cat /var/log/boots')).toBe('boot\nboot')
  expect(await unitState(machine, 'muster')).toBe('disabled inactive')
})

it('installing muster from user data completes even if the user’s runcmd disables cloud-init and reboots the machine', async () => {
  const machine = await bootWith(cloud(), {
    bootcmd: [route('add')],
    runcmd: ['touch /etc/cloud/cloud-init.disabled', 'rm -r /var/lib/cloud/scripts', 'reboot'],
  })
  await machine.untilBooted(2, WAIT.timeoutMs)
  // The lab keeps a machine's routes across a reboot.
  await shell(machine, `${route('del')} || true`)
  await expectInstalled(machine)
})

it('installing muster from user data completes after a reboot if dpkg was killed while unpacking', async () => {
  const machine = await bootWith(cloud(), { bootcmd: [route('add')] })
  await untilLogged(machine, /download failed/)
  await shell(machine, route('del'))
  const interrupt = 'test -e /usr/lib/muster/node.dpkg-new; systemctl kill --signal KILL muster-install'
  await until('dpkg unpacks muster', () => shell(machine, interrupt), { ...WAIT, everyMs: 50 })
  await reboot(machine)
  await expectInstalled(machine)
})
