/** Registers the `muster volume` commands. */

import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { addVolumeCancel } from './cancel.ts'
import { addVolumeDiscard } from './discard.ts'
import { addVolumeGet } from './get.ts'
import { addVolumeList } from './list.ts'
import { addVolumeMove, addVolumeRestore } from './restore.ts'
import { addVolumeRun } from './run.ts'
import { addVolumeSave } from './save.ts'

const HELP = `
Identify a volume by its PersistentVolumeClaim, as NAMESPACE/NAME. restic backs it up to another server, and to the
configured folder and bucket. The setting volume_backups sets the interval: see docs/volumes.md.

Run these commands on a server, or with --cluster. Only \`volume run\` belongs on the volume’s own machine.`

export function addVolume(program: Command, context: Context): Command {
  const volume = program
    .command('volume')
    .usage('<command> [options]')
    .helpGroup(HELP_GROUPS.apps)
    .helpCommand(false)
    .summary('back up the data of apps, restore it, and move it')
    .description('Manages the backups of local persistent volumes.')
    .addHelpText('after', HELP)
  for (const add of [
    addVolumeList,
    addVolumeSave,
    addVolumeRestore,
    addVolumeGet,
    addVolumeMove,
    addVolumeCancel,
    addVolumeDiscard,
    addVolumeRun,
  ]) {
    add(volume, context)
  }
  return volume
}
