import { expect, it } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import type { CheckResult } from '../../src/host/observe/preflight/environment.ts'
import { defined } from '../defined.ts'
import { TIMEOUT_MS } from './cluster.ts'
import { sh, systemdSite, typeFromHint, untilHealthy } from './systemd-site.ts'

/** Stands for a slow device. It appears when the test creates /run/plugged. */
const DEVICE_UNIT = `[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'until [ -e /run/plugged ]; do sleep 0.2; done'`

const MOUNT = 'mount --bind /srv/disk /srv/data'

async function machineWith(settings: Readonly<Record<string, string>>): Promise<DebianMachine> {
  const machine = defined((await systemdSite({ name: 'late', hosts: 1, more: settings }))[0])
  await sh(machine, 'mkdir /srv/disk /srv/data')
  return machine
}

async function identityOf(machine: DebianMachine): Promise<string> {
  const { self, cluster } = await untilHealthy(machine)
  return `${self.id} in ${cluster.id}`
}

async function reboot(machine: DebianMachine): Promise<void> {
  const { boots } = machine
  await machine.run(['systemctl', 'reboot'])
  await machine.untilBooted(boots + 1, TIMEOUT_MS)
}

const untilLogged = (machine: DebianMachine, text: string): Promise<unknown> =>
  until(text, async () => (await machine.journal('--identifier=muster')).includes(text), {
    timeoutMs: TIMEOUT_MS,
    everyMs: 1_000,
  })

async function doctorsHint(machine: DebianMachine): Promise<string> {
  const { stdout } = await machine.run(['muster', 'doctor', '--json'])
  const { checks } = JSON.parse(stdout) as { readonly checks: readonly CheckResult[] }
  return defined(checks.flatMap(({ problems }) => problems).find(({ code }) => code === 'state.not-mounted'))
    .hint
}

it.each([
  ['the default state directory', '/var/lib/muster', {}],
  ['a configured state directory', '/srv/data', { state: '/srv/data/muster' }],
])(
  'muster waits for a late `nofail` mount of %s, and writes nothing beneath it',
  async (_, point, settings) => {
    const machine = await machineWith(settings)
    await machine.run(['tee', '/etc/systemd/system/slow-disk.service'], DEVICE_UNIT)
    await sh(
      machine,
      `echo '/srv/disk ${point} none bind,nofail,x-systemd.requires=slow-disk.service' >/etc/fstab
    rm /etc/systemd/system-generators/systemd-fstab-generator
    touch /run/plugged
    systemctl daemon-reload
    systemctl start ${point} muster`,
    )
    const before = await identityOf(machine)

    await reboot(machine)
    expect(await doctorsHint(machine)).toContain('/etc/fstab')
    expect((await machine.run(['muster', 'reset', '--yes'])).stderr).toContain('is not mounted')
    // systemd itself waits for the default directory. Otherwise the daemon waits, exits with a hint, and is restarted.
    if ('state' in settings) await untilLogged(machine, 'hint: mount the disk')
    else expect(await sh(machine, 'systemctl list-jobs')).toMatch(/muster.service +start +waiting/)
    expect(await sh(machine, `ls -A ${point}`)).toBe('')
    await sh(machine, 'touch /run/plugged')
    expect(await identityOf(machine)).toBe(before)
  },
)

it('muster remembers a disk that was mounted by hand, and spares its state even after being told to forget the disk', async () => {
  const machine = await machineWith({ state: '/srv/data/muster' })
  await sh(machine, `${MOUNT}; systemctl start muster`)
  const before = await identityOf(machine)

  await reboot(machine)
  await untilLogged(machine, 'state.not-mounted')
  expect(await sh(machine, 'ls -A /srv/data')).toBe('')
  await typeFromHint(machine, await doctorsHint(machine), /^rm /)
  expect(await identityOf(machine)).not.toBe(before)

  // Keep the next daemon from starting, to see what the new node does to the disk.
  const checksums = (): Promise<string> => sh(machine, 'find /srv/disk -type f | sort | xargs sha256sum')
  const files = await checksums()
  await sh(machine, `chmod -x /usr/local/bin/muster; ${MOUNT}`)
  await untilLogged(machine, 'Permission denied')
  expect(await checksums()).toBe(files)
  await sh(machine, 'chmod +x /usr/local/bin/muster')
  expect(await identityOf(machine)).toBe(before)
})
