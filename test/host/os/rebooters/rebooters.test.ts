import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { findRebooters, watchRebooters } from '../../../../src/host/os/rebooters/rebooters.ts'
import { type Shell, systemShell } from '../../../../src/host/os/shell.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { shortenSleeps } from '../../downloads/clocks.ts'

interface MachineSetup {
  readonly active: readonly string[]
  readonly files?: Readonly<Record<string, string>>
  /** The output of each command, keyed by its command line. */
  readonly outputs?: Readonly<Record<string, string>>
  readonly refuses?: boolean
}

/** A fake systemd machine, on which masking a unit stops it permanently. */
function machineWith({ active, files = {}, outputs = {}, refuses = false }: MachineSetup) {
  const on = new Set(active)
  const ran: string[] = []
  const answer = (stdout: string, exitCode = 0, stderr = '') => ({ exitCode, stdout, stderr })
  const shell: Pick<Shell, 'run' | 'read'> = {
    read: async (path) => ({ '/proc/1/comm': 'systemd\n', ...files })[path] ?? null,
    run: async (program, args) => {
      const line = [program, ...args].join(' ')
      if (args[0] === 'is-active')
        return answer(
          args
            .slice(1)
            .map((unit) => `${on.has(unit) ? 'active' : 'inactive'}\n`)
            .join(''),
          3,
        )
      if (program !== 'sh') return answer(outputs[line] ?? '')
      ran.push(args[1] ?? '')
      if (refuses) return answer('', 1, 'Failed to mask unit: Read-only file system\n')
      on.delete(/^systemctl mask --now (\S+)$/.exec(args[1] ?? '')?.[1] ?? '')
      return answer('')
    },
  }
  return { shell: shell as Shell, ran }
}

const ALLOWED = 'kairos-agent config get phonehome.allowed_commands'

const unitsOf = async (setup: MachineSetup): Promise<string[]> =>
  (await findRebooters(machineWith(setup).shell)).map(({ unit }) => unit)

describe('muster’s scan for services that reboot the machine automatically', () => {
  it.each([
    ['Flatcar', 'locksmithd.service'],
    ['Flatcar with automatic updates', 'update-engine.service'],
    ['MicroOS', 'transactional-update.timer'],
    ['a bootc host', 'bootc-fetch-apply-updates.timer'],
    ['Fedora CoreOS', 'zincati.service'],
    ['a host with rebootmgr', 'rebootmgr.service'],
    ['a host with systemd-sysupdate', 'systemd-sysupdate-reboot.timer'],
    ['openSUSE with os-update', 'os-update.timer'],
  ])('finds that %s runs %s', async (_, unit) => {
    expect(await unitsOf({ active: [unit, 'sshd.service'] })).toEqual([unit])
  })

  it.each([
    [
      'zincati.service',
      'automatic updates are disabled',
      {},
      {
        'systemctl show -p StatusText zincati.service':
          'StatusText=initialization complete, auto-updates logic disabled by configuration\n',
      },
    ],
    [
      'rebootmgr.service',
      'rebootmgr.conf sets strategy=off',
      { '/etc/rebootmgr.conf': '[rebootmgr]\nstrategy=off\n' },
      {},
    ],
    [
      'update-engine.service',
      'update.conf sets SERVER=disabled',
      { '/etc/flatcar/update.conf': 'GROUP=stable\nSERVER=disabled\n' },
      {},
    ],
    [
      'rpm-ostreed-automatic.timer',
      'AutomaticUpdatePolicy is "stage"',
      { '/etc/rpm-ostreed.conf': '[Daemon]\nAutomaticUpdatePolicy=stage\n' },
      {},
    ],
    [
      'apt-daily-upgrade.timer',
      'Automatic-Reboot is false',
      {},
      { 'apt-config dump': 'Unattended-Upgrade::Automatic-Reboot "false";\n' },
    ],
    ['dnf-automatic.timer', '`reboot = never` is set', { '/etc/dnf/automatic.conf': 'reboot = never\n' }, {}],
    [
      'rauc-hawkbit-updater.service',
      'post_update_reboot is not set',
      { '/etc/rauc-hawkbit-updater/config.conf': '[client]\n' },
      {},
    ],
    [
      'snapd.service',
      'snap refreshes are held forever',
      { '/proc/cmdline': 'snapd_recovery_mode=run' },
      { 'snap get system refresh.hold': 'forever\n' },
    ],
    ['snapd.service', 'the OS is not Ubuntu Core', { '/proc/cmdline': 'root=UUID=1' }, {}],
    [
      'kairos-agent-phonehome.service',
      'the service allows no remote command that reboots',
      {},
      { [ALLOWED]: '- unregister\n- apply-cloud-config\n' },
    ],
    [
      'kairos-agent-phonehome.service',
      'the service allows no remote commands at all',
      {},
      { [ALLOWED]: '[]\n' },
    ],
  ])('ignores %s if %s', async (unit, _, files, outputs) => {
    expect(await unitsOf({ active: [unit], files, outputs })).toEqual([])
  })

  it.each<[string, string, Readonly<Record<string, string>>, Readonly<Record<string, string>>]>([
    [
      'rpm-ostreed-automatic.timer',
      'AutomaticUpdatePolicy is "apply"',
      { '/etc/rpm-ostreed.conf': '[Daemon]\nAutomaticUpdatePolicy=apply\n' },
      {},
    ],
    [
      'apt-daily-upgrade.timer',
      'Automatic-Reboot is true',
      {},
      { 'apt-config dump': 'Unattended-Upgrade::Automatic-Reboot "true";\n' },
    ],
    [
      'dnf-automatic.timer',
      '`reboot = when-needed` is set',
      { '/etc/dnf/automatic.conf': '[commands]\nreboot = when-needed\n' },
      {},
    ],
    [
      'rauc-hawkbit-updater.service',
      'config.conf sets post_update_reboot to true with spaces around the "="',
      { '/etc/rauc-hawkbit-updater/config.conf': '[client]\npost_update_reboot        = true\n' },
      {},
    ],
    ['snapd.service', 'the OS is Ubuntu Core', { '/proc/cmdline': 'snapd_recovery_mode=run' }, {}],
    [
      'kairos-agent-phonehome.service',
      'the default remote commands are allowed',
      {},
      { [ALLOWED]: 'null\n' },
    ],
    [
      'kairos-agent-phonehome.service',
      'the remote command `reboot` is allowed',
      {},
      { [ALLOWED]: '- unregister\n- reboot\n' },
    ],
    // This setting lasts only until the next reboot.
    [
      'rebootmgr.service',
      'the reboot strategy is "off" at run time but not in rebootmgr.conf',
      {},
      { 'rebootmgrctl get-strategy': 'Reboot strategy: off\n' },
    ],
    ...['True', 'yes', '1'].map((yes): [string, string, Record<string, string>, Record<string, string>] => [
      'rauc-hawkbit-updater.service',
      `post_update_reboot is "${yes}"`,
      { '/etc/rauc-hawkbit-updater/config.conf': `[client]\npost_update_reboot=${yes}\n` },
      {},
    ]),
  ])('reports %s if %s', async (unit, _, files, outputs) => {
    expect(await unitsOf({ active: [unit], files, outputs })).toEqual([unit])
  })
})

it.each([
  [
    'dnf-automatic.timer',
    '/etc/dnf/automatic.conf',
    '[commands]\nreboot = when-needed\n',
    'reboot_command = "shutdown -r"',
  ],
  [
    'rauc-hawkbit-updater.service',
    '/etc/rauc-hawkbit-updater/config.conf',
    '[client]\npost_update_reboot = true\n',
    'target_name = till-7',
  ],
  ['update-engine.service', '/etc/flatcar/update.conf', 'SERVER=https://updates.example\n', 'GROUP=beta'],
])(
  'the command that muster suggests for turning off the automatic reboots of %s works, and preserves unrelated settings',
  async (unit, path, text, kept) => {
    const directory = testDirectory()
    const copy = putFile(join(directory, 'file'), `${text}${kept}\n`)
    const files = (): Record<string, string> => ({ [path]: readFileSync(copy, 'utf8') })
    const [found] = await findRebooters(machineWith({ active: [unit], files: files() }).shell)
    const [line = ''] = (found?.disableCommand ?? '').split(' && ')
    execFileSync('sh', ['-c', line.replaceAll(path, copy)])
    expect(await unitsOf({ active: [unit], files: files() })).toEqual([])
    expect(files()[path]).toContain(kept)
  },
)

describe('a service that reboots the machine on its own', () => {
  const watch = async (setup: MachineSetup, isAllowed: boolean) => {
    const { shell, ran } = machineWith(setup)
    const log = vi.fn()
    const run = vi.spyOn(shell, 'run')
    const watching = watchRebooters({ shell, mayDisable: isAllowed, log })
    // Wait until the first scan has begun. `stop` then waits for that scan to finish.
    await expect.poll(() => run).toHaveBeenCalled()
    await watching.stop()
    return { problems: watching.problems(), ran, log }
  }
  const setup = { active: ['locksmithd.service'] }

  it('is reported as the problem os.others-reboot, with a command for disabling the service', async () => {
    const { problems, ran } = await watch(setup, false)
    expect(ran).toEqual([])
    expect(problems).toMatchObject([{ code: 'os.others-reboot' }])
    expect(problems[0]?.message).toContain(
      'locksmithd.service reboots as soon as a Flatcar update is installed',
    )
    expect(problems[0]?.hint).toContain('`systemctl mask --now locksmithd.service`')
  })

  it('is masked with `systemctl mask` if muster is configured to disable such services', async () => {
    const { problems, ran } = await watch(setup, true)
    expect(ran).toEqual(['systemctl mask --now locksmithd.service'])
    expect(problems).toEqual([])
  })

  it('is reported as a problem if muster’s attempt to disable the service fails', async () => {
    const { problems, log } = await watch({ ...setup, refuses: true }, true)
    expect(problems).toHaveLength(1)
    expect(log).toHaveBeenCalledWith('warn', 'rebooter.stays', {
      unit: 'locksmithd.service',
      message: 'Failed to mask unit: Read-only file system',
    })
  })
})

describe('if a program of the scan for automatic reboots is missing,', () => {
  /** Builds a machine on which these units are active, and only `systemctl is-active` is installed. */
  function shellWith(...active: string[]): Shell {
    const { shell } = machineWith({ active, files: { '/proc/cmdline': 'snapd_recovery_mode=run' } })
    const withoutPrograms = systemShell({ env: { PATH: testDirectory() }, markerDirectory: '/nowhere' })
    return {
      ...shell,
      run: (program, args) => (args[0] === 'is-active' ? shell : withoutPrograms).run(program, args),
    }
  }

  it('a service is judged by its default setting', async () => {
    const found = await findRebooters(
      shellWith('apt-daily-upgrade.timer', 'kairos-agent-phonehome.service', 'snapd.service'),
    )

    expect(found.map(({ unit }) => unit)).toEqual(['kairos-agent-phonehome.service', 'snapd.service'])
  })

  it('the error is logged, and the next scan finds the service', async () => {
    const delays = shortenSleeps(10_000)
    const { shell } = machineWith({ active: ['locksmithd.service'] })
    vi.spyOn(shell, 'run').mockRejectedValueOnce(new Error('systemctl is missing'))
    const log = vi.fn()
    const watching = watchRebooters({ shell, mayDisable: false, log })
    onTestFinished(watching.stop)

    await expect.poll(() => watching.problems()).toHaveLength(1)

    expect(log).toHaveBeenCalledWith('warn', 'rebooter.unknown', { message: 'Error: systemctl is missing' })
    expect(delays[0]).toBe(10 * 60_000)
  })
})
