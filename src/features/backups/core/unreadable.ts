/** Describes the backup files that are missing from the list of backups because their header cannot be read. */

export interface UnreadableBackup {
  readonly name: string
  /** The server, folder or bucket that has the file. */
  readonly place: string
}

export const unreadableText = ({ name, place }: UnreadableBackup): string =>
  `the backup ${name} in ${place} was skipped, because its file is damaged, renamed, archived or inaccessible`
