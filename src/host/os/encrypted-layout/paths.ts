/** Defines the paths used for disk encryption. They must match those in config/debian/files/usr/lib/muster/disk. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'

/** The directory on the COS_OEM partition whose presence marks the disk as encrypted. */
const ENCRYPTED_FOLDER = 'encrypted'
/** The name of the unlocked data partition in /dev/mapper. */
export const DATA_MAPPER_NAME = 'muster-data'
/** The port of the unlock server: TCP for tang requests, and UDP for discovery. */
export const UNLOCK_SERVER_PORT = 7945

export function encryptedDiskPaths(root: string) {
  const run = join(root, 'run/muster-disk')
  const clear = join(run, 'clear')
  return {
    /** The runtime directory, which is on tmpfs and accessible only to root. */
    run,
    /** The mount point of the unencrypted COS_OEM partition. After unlocking, /oem is on the encrypted partition. */
    clear,
    /** The path by which cryptsetup opens the encrypted partition. It exists only if the disk is encrypted. */
    device: join(run, 'device'),
    /** A marker file that exists until the disk is unlocked and its data is mounted. */
    shut: join(run, 'shut'),
    /** A marker file that means that the encrypted partition has not been formatted yet. */
    isNew: join(clear, ENCRYPTED_FOLDER, 'new'),
    tang: join(clear, ENCRYPTED_FOLDER, 'tang'),
    recovery: join(clear, ENCRYPTED_FOLDER, 'recovery.jwk'),
    /**
     * The file that stores the disk's LUKS passphrase. muster keeps the passphrase because cryptsetup needs an existing
     * passphrase to add another key.
     */
    passphrase: join(root, 'usr/local/.disk-passphrase'),
  }
}

export type EncryptedDiskPaths = ReturnType<typeof encryptedDiskPaths>

export const isEncrypted = (root: string): boolean => existsSync(encryptedDiskPaths(root).device)

/** Returns the files (path on COS_OEM, content) that enable encryption in a disk image. */
export const encryptionFiles = (publicKey: string): [string, string][] => [
  [`${ENCRYPTED_FOLDER}/new`, ''],
  [`${ENCRYPTED_FOLDER}/recovery.jwk`, publicKey],
]
