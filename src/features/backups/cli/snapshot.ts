/** Registers `muster snapshot` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { addSnapshotBucket } from './bucket.ts'
import { addSnapshotImport } from './import.ts'
import { addSnapshotList } from './list.ts'
import { addSnapshotRestore } from './restore.ts'
import { addSnapshotSave } from './save.ts'

const HELP = `
A backup contains a datastore snapshot, the manifests and everything else that a restore needs. It is encrypted with the
network token, and every server keeps a copy. Volumes are backed up separately: see \`muster volume\`.

To copy backups to an S3 bucket, run \`muster snapshot bucket set\`.
To set a schedule or a backup folder, see \`backups\` in config/reference.yaml.`

export function addSnapshot(program: Command, context: Context): Command {
  const snapshot = program
    .command('snapshot')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.apps)
    .summary('back up and restore the datastore; `snapshot recover` is for disaster recovery')
    .description('Manages backups of the datastore, which holds all Kubernetes objects.')
    .addHelpText('after', HELP)
  addSnapshotSave(snapshot, context)
  addSnapshotList(snapshot, context)
  addSnapshotRestore(snapshot, context)
  addSnapshotImport(snapshot, context)
  addSnapshotBucket(snapshot, context)
  return snapshot
}
