import type { Command } from '../../core/plan/commands.ts'
import type { CommandSpec } from '../framework/command-spec.ts'
import { UsageError } from '../framework/errors.ts'
import { rollBackSettings } from './settings-rollback.ts'

export const OS_HELP = 'the rollout of the operating system, if others run too'

export const DOWNTIME_HELP = 'even if too few servers are left, and the cluster is down while one reboots'

const ROLLBACK_HELP = `
After a change of settings or of Kubernetes' version, all machines get the former settings, one after another, even if the
rollout halted. That may be an older release of Kubernetes, but never an older minor version. The manifests stay as they are.

After an upgrade of the operating system, all machines boot the former image. If the images contain Kubernetes, and all
servers run a newer minor version than before, muster refuses: the old version may not be able to read what the new one
wrote. With --restore-snapshot the datastore goes back too, and WHAT WAS WRITTEN TO KUBERNETES SINCE IS LOST. Pods keep
running, and the API is down for some minutes.
`

const steeringCommand = (
  to: Extract<Command, { verb: 'rollout' }>['to'],
  summary: string,
  description: string,
): CommandSpec => ({
  summary,
  description,
  args: {},
  flags: { os: OS_HELP },
  question: null,
  command: (_, flags) => ({ verb: 'rollout', to, ...(flags.has('os') && { kind: 'os' }) }),
})

export const ROLLOUT_COMMANDS: Readonly<Record<string, CommandSpec>> = {
  pause: steeringCommand(
    'pause',
    'pause the rollout after the current machine',
    'Pauses the rollout after the current machine.',
  ),
  resume: steeringCommand(
    'resume',
    'continue the rollout, also after a failure',
    'Continues the rollout, also after a failure.',
  ),
  abort: steeringCommand(
    'abort',
    'end the rollout: no more machines get the image, or run the command (not for settings)',
    'Ends the rollout: no more machines get the image, or run the command. Not for settings.',
  ),
  rollback: {
    ...steeringCommand(
      'rollback',
      'take all machines back to what they had before',
      'Takes all machines back to what they had before.',
    ),
    flags: {
      os: OS_HELP,
      settings: 'the last rollout of settings, even if one of the operating system came later',
      'restore-snapshot': 'also restore the datastore, from the snapshot of `muster upgrade --snapshot`',
      'keep-datastore': 'go back even though only newer minor versions of Kubernetes used the datastore',
      'accept-downtime': DOWNTIME_HELP,
    },
    help: ROLLBACK_HELP,
    runInstead: (flags, options, context) =>
      rollBackSettings(
        flags,
        { ...options, ...(flags.has('accept-downtime') && { acceptDowntime: true }) },
        context,
      ),
    command(_, flags) {
      if (flags.has('restore-snapshot') && flags.has('keep-datastore'))
        throw new UsageError(
          '--restore-snapshot and --keep-datastore contradict each other',
          'give one of them',
        )
      return {
        verb: 'rollout',
        to: 'rollback',
        ...(flags.has('os') && { kind: 'os' }),
        ...(flags.has('keep-datastore') && { keepDatastore: true }),
        ...(flags.has('restore-snapshot') && { restoreSnapshot: true }),
        ...(flags.has('accept-downtime') && { limits: { acceptDowntime: true } }),
      }
    },
  },
}
