import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { addSnapshotImport } from './import.ts'
import { addSnapshotList } from './list.ts'
import { addSnapshotRestore } from './restore.ts'
import { addSnapshotSave } from './save.ts'

const HELP = `
A backup is a snapshot of the datastore with the manifests and everything else that a restore needs, encrypted with the
network's token. Every server has a copy. Volumes have backups of their own: see \`muster volume\`.

The schedule, a folder and a bucket are set in the configuration: config/reference.yaml, backups.`

export function addSnapshot(program: Command, context: Context): Command {
  const snapshot = program
    .command('snapshot')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
    .summary('back up the datastore, and restore it')
    .description('Backups of the datastore, which has all objects of Kubernetes.')
    .addHelpText('after', HELP)
  addSnapshotSave(snapshot, context)
  addSnapshotList(snapshot, context)
  addSnapshotRestore(snapshot, context)
  addSnapshotImport(snapshot, context)
  return snapshot
}
