/** Validates a restore command and adds the backup's manifests to it, before the command is sent to the leader. */
import type { Manifest } from '../../core/kubernetes/settings.ts'
import { isSameManifestSet } from '../../core/plan/backup.ts'
import { type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { Backups } from './backups.ts'

interface RestoreContext {
  readonly self: { readonly id: string; readonly name: string } | undefined
  /** The cluster's current manifests. */
  readonly manifests: readonly Manifest[]
  readonly isSigned: boolean
}

/**
 * Validates and completes a restore command. The backup must already be unpacked on this machine, where it is kept for
 * only an hour. If the command lists no manifests (scripts and older releases omit them), the backup's manifests are
 * added.
 * @returns the command to send, or a refusal
 */
export async function prepareRestore(
  command: Command,
  { self, manifests: currentManifests, isSigned }: RestoreContext,
  backups: Pick<Backups, 'retainUnpacked'>,
): Promise<Command | CommandAnswer> {
  if (command.verb !== 'restore' || self === undefined) return command

  // Accept only a restore that targets this server. This server cannot check that another server has unpacked the
  // backup, and without an unpacked backup the restore would wait forever.
  if (![self.id, self.name].includes(command.node)) {
    const hint = 'run `muster snapshot restore` on the server that should restore it'
    return refusedAnswer(
      'cannot start a restore on another server: this machine cannot check whether that server has unpacked the backup',
      hint,
    )
  }

  const backupManifests = await backups.retainUnpacked(command.backup)
  if (backupManifests === null) {
    return refusedAnswer(
      'cannot restore: this machine no longer has the unpacked backup',
      'run `muster snapshot restore` again, and confirm within an hour',
    )
  }

  const { manifests = backupManifests, ...baseCommand } = command
  if (!isSigned) {
    return isSameManifestSet(manifests, currentManifests)
      ? baseCommand
      : { ...baseCommand, manifests: [...manifests] }
  }
  if (command.manifests !== undefined || isSameManifestSet(backupManifests, currentManifests)) return command
  return refusedAnswer(
    'cannot restore: the signed command does not list the backup’s manifests, probably because an older muster sent it. The cluster would keep its current manifests, and applying them would delete restored objects',
    'update muster on the computer that has your operator key, or run `muster snapshot restore` on the server without --key',
  )
}
