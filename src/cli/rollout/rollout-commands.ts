/** Defines the `muster rollout` subcommands that pause, resume, abort and roll back a rollout. */

import type { Command } from '../../core/plan/commands.ts'
import type { CommandSpec } from '../framework/command-spec.ts'
import { UsageError } from '../framework/errors.ts'
import { rollBackSettings } from './settings-rollback.ts'

export const OS_HELP = 'select the operating system rollout if there are several rollouts'

export const DOWNTIME_HELP = 'continue even if rebooting a server makes the cluster unavailable'

const ROLLBACK_HELP = `
After a change to the settings or the Kubernetes version, the machines return to the previous settings one at a time,
even if the rollout halted. This can downgrade Kubernetes, but never to an older minor version. Manifests are not rolled
back.

After an operating system upgrade, all machines boot the previous image. muster refuses if the images contain Kubernetes
and all servers already run a newer minor version, because the old version may be unable to read the datastore. With
--restore-snapshot the datastore is rolled back too, and ALL KUBERNETES CHANGES SINCE THE SNAPSHOT ARE LOST. All pods
restart, and the API is down for several minutes.
`

const rolloutControlCommand = (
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
  pause: rolloutControlCommand(
    'pause',
    'pause the rollout after the current machine',
    'Pauses the rollout after the current machine.',
  ),
  resume: rolloutControlCommand(
    'resume',
    'resume a paused or halted rollout',
    'Resumes a rollout that was paused, or that halted after a failure.',
  ),
  abort: rolloutControlCommand(
    'abort',
    'abort the rollout of an image or command',
    'Aborts the rollout, so that no further machine installs the image or runs the command. A settings rollout cannot be aborted.',
  ),
  rollback: {
    ...rolloutControlCommand(
      'rollback',
      'return all machines to the previous image or settings',
      'Returns all machines to the previous image or settings.',
    ),
    flags: {
      os: OS_HELP,
      settings: 'select the last settings rollout, even if an operating system rollout is more recent',
      'restore-snapshot': 'also restore the datastore, from the snapshot taken before the upgrade',
      'keep-datastore': 'roll back only the OS; the servers keep running the newer Kubernetes minor version',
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
      if (flags.has('restore-snapshot') && flags.has('keep-datastore')) {
        throw new UsageError(
          '--restore-snapshot and --keep-datastore cannot be used together',
          'specify only one of these options',
        )
      }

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
