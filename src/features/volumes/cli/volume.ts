import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { addVolumeList } from './list.ts'
import { addVolumeMove, addVolumeRestore } from './restore.ts'
import { addVolumeSave } from './save.ts'

const HELP = `
A volume is named by its claim, as NAMESPACE/NAME. restic saves it to another server, and to the folder and the bucket of
the configuration. The setting volume_backups says how often, and the claim's annotations how: see docs/volumes.md.

Run these on a server, or with --cluster.`

export function addVolume(program: Command, context: Context): Command {
  const volume = program
    .command('volume')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('back up the data of apps, restore it, and move it')
    .description('Backups of the volumes that are on the machines’ own disks.')
    .addHelpText('after', HELP)
  for (const add of [addVolumeList, addVolumeSave, addVolumeRestore, addVolumeMove]) add(volume, context)
  return volume
}
