/**
 * Finds other programs that reboot this machine, such as automatic updaters, which could take several servers down at
 * once. The status shows the command that disables each. With os.only_muster_reboots, muster runs that command.
 */
import type { HostProblem } from '../../../core/base/problem.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { LocalControlPlane } from '../../distribution/control-plane.ts'
import type { Shell } from '../shell.ts'
import { SlotError } from '../slot-engine.ts'
import { type ClusterRebooter, type ClusterRebooters, watchClusterRebooters } from './cluster-rebooters.ts'

interface Rebooter extends ClusterRebooter {
  /** Returns true if the program is configured so that it never reboots the machine. */
  readonly isHarmless?: (shell: Shell) => Promise<boolean>
}

const maskCommand = (unit: string): string => `systemctl mask --now ${unit}`
const APT_FILE = '/etc/apt/apt.conf.d/99-muster-reboots'
const DNF_FILE = '/etc/dnf/automatic.conf'
const HAWKBIT = 'rauc-hawkbit-updater'
const HAWKBIT_FILE = `/etc/${HAWKBIT}/config.conf`
const FLATCAR_FILE = '/etc/flatcar/update.conf'
const PHONE_HOME = 'kairos-agent-phonehome.service'
/** The configuration files of rebootmgr. Newer releases use the second path. */
const REBOOTMGR_FILES = ['/etc/rebootmgr.conf', '/etc/rebootmgr/rebootmgr.conf']

/** The services that reboot into any staged update, including an update that muster staged. */
const REBOOT_WHEN_STAGED: readonly Rebooter[] = [
  {
    // locksmithd's configuration need not be checked, because the service exits if REBOOT_STRATEGY=off is set
    // (locksmith: locksmithctl/daemon.go).
    unit: 'locksmithd.service',
    behaviour: 'reboots as soon as a Flatcar update is installed',
    disableCommand: maskCommand('locksmithd.service'),
  },
  {
    // This timer runs `bootc upgrade --apply`, which also reboots into an image that muster staged (bootc: cli.rs).
    unit: 'bootc-fetch-apply-updates.timer',
    behaviour: 'gets the newest image, then reboots',
    disableCommand: maskCommand('bootc-fetch-apply-updates.timer'),
  },
]

const REBOOTERS: readonly Rebooter[] = [
  ...REBOOT_WHEN_STAGED,
  {
    unit: 'transactional-update.timer',
    behaviour: 'updates this system every day, then requests a reboot',
    disableCommand: maskCommand('transactional-update.timer'),
  },
  {
    unit: 'rebootmgr.service',
    behaviour: 'reboots in its own maintenance window when any program requests a reboot',
    // Disable rebootmgr by masking its unit, because `rebootmgrctl set-strategy off` lasts only until a reboot.
    disableCommand: maskCommand('rebootmgr.service'),
    isHarmless: async (shell) => {
      const texts = await Promise.all(REBOOTMGR_FILES.map((path) => shell.read(path)))
      return texts.some((text) => /^\s*strategy\s*=\s*off\b/m.test(text ?? ''))
    },
  },
  {
    unit: 'systemd-sysupdate-reboot.timer',
    behaviour: 'reboots every night after an update was written',
    disableCommand: maskCommand('systemd-sysupdate-reboot.timer'),
  },
  {
    unit: 'os-update.timer',
    behaviour: 'updates this system every day, then reboots',
    disableCommand: maskCommand('os-update.timer'),
  },
  {
    unit: `${HAWKBIT}.service`,
    behaviour: 'reboots at once, without a shutdown, after an update from hawkBit',
    disableCommand: `sed -i 's/^ *post_update_reboot *=.*/post_update_reboot = false/' ${HAWKBIT_FILE} && systemctl restart ${HAWKBIT}`,
    isHarmless: async (shell) =>
      // rauc-hawkbit-updater reboots after an update if this setting is 1, yes or true (see its config-file.c).
      !/^\s*post_update_reboot\s*=\s*(1|yes|true)\s*$/im.test((await shell.read(HAWKBIT_FILE)) ?? ''),
  },
  {
    // Flatcar's updater looks for updates a few minutes after each boot (update_engine: update_check_scheduler.cc).
    unit: 'update-engine.service',
    behaviour:
      'writes Flatcar’s updates over this machine’s fallback partition, and the next reboot boots them',
    disableCommand: `sed -i '/^SERVER=/d' ${FLATCAR_FILE}; echo SERVER=disabled >>${FLATCAR_FILE}`,
    isHarmless: async (shell) => /^SERVER=disabled$/m.test((await shell.read(FLATCAR_FILE)) ?? ''),
  },
  {
    unit: 'zincati.service',
    behaviour: 'updates this system, then reboots',
    disableCommand: maskCommand('zincati.service'),
    // With updates disabled, Zincati stays active and reports that in its status (zincati: update_agent/actor.rs).
    isHarmless: (shell) =>
      outputMatches(
        shell,
        /disabled by configuration/,
        'systemctl',
        'show',
        '-p',
        'StatusText',
        'zincati.service',
      ),
  },
  {
    unit: 'rpm-ostreed-automatic.timer',
    behaviour: 'updates this system, then reboots',
    disableCommand: maskCommand('rpm-ostreed-automatic.timer'),
    isHarmless: async (shell) =>
      !/^\s*AutomaticUpdatePolicy\s*=\s*apply\b/m.test((await shell.read('/etc/rpm-ostreed.conf')) ?? ''),
  },
  {
    unit: 'apt-daily-upgrade.timer',
    behaviour: 'reboots after updates that require a reboot (unattended-upgrades)',
    disableCommand: `echo 'Unattended-Upgrade::Automatic-Reboot "false";' >${APT_FILE}`,
    isHarmless: async (shell) =>
      !(await outputMatches(shell, /::Automatic-Reboot "(true|1|yes|on)"/i, 'apt-config', 'dump')),
  },
  ...['dnf-automatic.timer', 'dnf-automatic-install.timer', 'dnf5-automatic.timer'].map((unit) => ({
    unit,
    behaviour: 'reboots after updates',
    disableCommand: `sed -i 's/^ *reboot *=.*/reboot = never/' ${DNF_FILE}`,
    isHarmless: async (shell: Shell) => !/^\s*reboot\s*=\s*when-/m.test((await shell.read(DNF_FILE)) ?? ''),
  })),
  {
    // kairos-agent starts this unit if the cloud-config has `phonehome:` (kairos-agent: internal/phonehome).
    unit: PHONE_HOME,
    behaviour: 'upgrades and reboots whenever its server requests it, possibly on all machines at once',
    // `systemctl mask` fails if the unit file is in /etc, where kairos-agent writes it at each boot. Delete it first.
    disableCommand: `rm -f /etc/systemd/system/${PHONE_HOME}; ${maskCommand(PHONE_HOME)}`,
    isHarmless: async (shell) => {
      const args = ['config', 'get', 'phonehome.allowed_commands']
      const { exitCode, stdout } = await shell.run('kairos-agent', args).catch(() => NO_OUTPUT)
      const allowedCommands = stdout.trim()
      // If `phonehome.allowed_commands` is unset or unreadable, assume Kairos' default, which allows remote reboots.
      if (exitCode !== 0 || allowedCommands === '' || allowedCommands === 'null') return false
      return !/^\W*(upgrade|upgrade-recovery|reboot|reset|exec)\W*$/m.test(allowedCommands)
    },
  },
  {
    unit: 'snapd.service',
    behaviour: 'refreshes the kernel and the base of Ubuntu Core, then reboots',
    disableCommand: 'snap refresh --hold',
    isHarmless: async (shell) =>
      // snapd reboots the machine only on Ubuntu Core, which is recognised by these kernel parameters.
      !/\bsnapd_recovery_mode=|\bsnap_core=/.test((await shell.read('/proc/cmdline')) ?? '') ||
      (await outputMatches(shell, /\bforever\b/, 'snap', 'get', 'system', 'refresh.hold')),
  },
]

const NO_OUTPUT = { exitCode: 1, stdout: '' }

async function outputMatches(
  shell: Shell,
  pattern: RegExp,
  program: string,
  ...args: string[]
): Promise<boolean> {
  // Treat a program that cannot be run as printing nothing. Its systemd unit can exist even if it is not installed.
  const { stdout } = await shell.run(program, args).catch(() => NO_OUTPUT)
  return pattern.test(stdout)
}

export async function findRebooters(shell: Shell, candidates = REBOOTERS): Promise<readonly Rebooter[]> {
  if ((await shell.read('/proc/1/comm'))?.trim() !== 'systemd') return []

  // `systemctl is-active` prints one line per unit in argument order, even for units that do not exist.
  const { stdout } = await shell.run('systemctl', ['is-active', ...candidates.map(({ unit }) => unit)])
  const states = stdout.split('\n')

  const rebooters: Rebooter[] = []
  for (const [i, rebooter] of candidates.entries()) {
    if (/^activ(e|ating)$/.test(states[i] ?? '') && (await rebooter.isHarmless?.(shell)) !== true) {
      rebooters.push(rebooter)
    }
  }
  return rebooters
}

export async function rejectAutoRebooters(shell: Shell): Promise<void> {
  const [rebooter] = await findRebooters(shell, REBOOT_WHEN_STAGED)
  if (rebooter === undefined) return
  throw new SlotError(
    'MUSTER_E_SLOT_LATER',
    `cannot install the OS image, because another service could reboot this machine before it is drained: ${rebooter.unit} ${rebooter.behaviour}`,
    `run \`${rebooter.disableCommand}\` here to disable that service, or set os.only_muster_reboots: true`,
  )
}

export interface RebooterWatch {
  problems(): readonly HostProblem[]
  /**
   * Starts scanning Kubernetes for reboot operators, such as kured, whenever this server is the leader. muster reports
   * such operators, but never disables them.
   */
  join(controlPlane: LocalControlPlane): void
  stop(): Promise<void>
}

export interface RebooterWatchOptions {
  readonly shell: Shell
  readonly mayDisable: boolean
  readonly log: WriteLog
}

/**
 * How often to scan for programs that reboot this machine. An automatic updater can be installed at any time, or be
 * re-enabled by a package update.
 */
const RESCAN_INTERVAL_MS = 10 * 60_000

export function watchRebooters({ shell, mayDisable, log }: RebooterWatchOptions): RebooterWatch {
  let clusterWatch: ClusterRebooters | null = null
  let rebooters: readonly Rebooter[] = []

  const scan = async (): Promise<void> => {
    rebooters = await findRebooters(shell)
    if (!mayDisable || rebooters.length === 0) return

    for (const { unit, disableCommand } of rebooters) {
      const { exitCode, stderr } = await shell.run('sh', ['-c', disableCommand])
      if (exitCode === 0) log('info', 'rebooter.off', { unit, by: disableCommand })
      else log('warn', 'rebooter.stays', { unit, message: stderr.trim().slice(0, 500) })
    }

    rebooters = await findRebooters(shell)
  }

  const loop = new ControllerLoop({
    reconcile: () => scan().then(() => RESCAN_INTERVAL_MS),
    onError(error) {
      log('warn', 'rebooter.unknown', { message: String(error) })
      return RESCAN_INTERVAL_MS
    },
  })

  return {
    problems: () => {
      const clusterRebooters = clusterWatch?.rebootOperators() ?? []
      return rebooters.length + clusterRebooters.length === 0
        ? []
        : [buildProblem(rebooters, clusterRebooters, mayDisable)]
    },
    join: (controlPlane) => {
      clusterWatch = watchClusterRebooters({ ...controlPlane, log })
    },
    stop: async () => {
      await Promise.all([loop.stop(), clusterWatch?.stop()])
    },
  }
}

function buildProblem(
  localRebooters: readonly ClusterRebooter[],
  clusterRebooters: readonly ClusterRebooter[],
  mayDisable: boolean,
): HostProblem {
  const formatCommands = (programs: readonly ClusterRebooter[]): string =>
    `run ${programs.map(({ disableCommand }) => `\`${disableCommand}\``).join(' and ')}`

  const automationNote = mayDisable
    ? ': muster tried this automatically and failed; see its log'
    : '; or set os.only_muster_reboots: true to have muster do this automatically'
  const hints = [
    localRebooters.length === 0 ? [] : `${formatCommands(localRebooters)}${automationNote}`,
    clusterRebooters.length === 0 ? [] : formatCommands(clusterRebooters),
  ].flat()
  const affectedMachines = localRebooters.length === 0 ? 'the cluster’s machines' : 'this machine'
  const descriptions = [...localRebooters, ...clusterRebooters].map(
    ({ unit, behaviour }) => `${unit} ${behaviour}`,
  )

  return {
    code: 'os.others-reboot',
    message: `muster is not the only program that reboots ${affectedMachines}, and the other programs do not check that enough servers stay online: ${descriptions.join('; ')}`,
    hint: hints.join('; '),
  }
}
