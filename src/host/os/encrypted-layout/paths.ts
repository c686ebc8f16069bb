/** Where a machine with an encrypted disk has what. config/debian/files/usr/lib/muster/disk has the same paths. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'

/** On the partition COS_OEM, where it marks the disk as encrypted. */
const ENCRYPTED_FOLDER = 'encrypted'
/** Of the open partition, in /dev/mapper. */
export const MAPPED_NAME = 'muster-data'
/** TCP for tang, and UDP to find it. */
export const UNLOCK_SERVER_PORT = 7945

export function diskPlaces(root: string) {
  const run = join(root, 'run/muster-disk')
  const clear = join(run, 'clear')
  return {
    /** In memory, and for root alone. */
    run,
    /** The partition COS_OEM. Once the disk is open, /oem is a folder inside that. */
    clear,
    device: join(run, 'device'),
    /** It exists until the data is mounted. */
    shut: join(run, 'shut'),
    /** The mark of a partition that is still to be formatted. */
    isNew: join(clear, ENCRYPTED_FOLDER, 'new'),
    tang: join(clear, ENCRYPTED_FOLDER, 'tang'),
    recovery: join(clear, ENCRYPTED_FOLDER, 'recovery.jwk'),
    /** That of the recovery key's slot. cryptsetup asks for one before it adds another. */
    passphrase: join(root, 'usr/local/.disk-passphrase'),
  }
}
export type DiskPlaces = ReturnType<typeof diskPlaces>

export const isEncrypted = (root: string): boolean => existsSync(diskPlaces(root).device)

/** What makes a disk image an encrypted one, by the paths on COS_OEM. */
export const encryptionFiles = (publicHalf: string): [string, string][] => [
  [`${ENCRYPTED_FOLDER}/new`, ''],
  [`${ENCRYPTED_FOLDER}/recovery.jwk`, publicHalf],
]
