/**
 * Stores the container image archives that users uploaded next to the off-site backups, as
 * `images/CLUSTER/NAME.backup`. Each archive is stored once, encrypted like a backup, and is kept while any backup
 * refers to it. Each cluster has its own folder, so that it never deletes another cluster's images.
 */
import { hash } from 'node:crypto'
import { rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { backupKey, type Token } from '../../core/base/token.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import { type BackupHeader, checkBackup, encryptBackup, isEncryptedWith, openBackup } from './backup-file.ts'
import { listUploadedImages, type UploadedImage } from './core/setup.ts'
import type { BackupDestination, Subfolder } from './destination.ts'
import type { BackupOptions } from './types.ts'

/**
 * Returns the file name of an image archive's encrypted off-site copy. The name depends on the network token, so that
 * the archive is uploaded again with the new key after a token rotation.
 */
export const imageName = (token: Token, { sha256 }: UploadedImage): string =>
  hash('sha256', backupKey(token, Buffer.from(`image ${sha256}`)).reveal()).slice(0, 12)

const imageFolder = (destination: BackupDestination, cluster: string): Subfolder =>
  destination.subfolder(`images/${cluster.slice(0, 16)}`)

export class ImageCopies {
  readonly #options: BackupOptions
  readonly #jobs = new SerialQueue()

  constructor(options: BackupOptions) {
    this.#options = options
  }

  /**
   * Uploads the container image archives that a backup refers to, unless the destination already has them. Archives
   * that have since been removed from the cluster are skipped.
   */
  async put(destination: BackupDestination, { images = [], ...header }: BackupHeader): Promise<void> {
    const token = this.#options
      .tokens()
      .find((candidate) => candidate !== null && isEncryptedWith(candidate, header))
    const setup = this.#options.cluster()?.setup
    if (images.length === 0 || !token || !setup) return

    const folder = imageFolder(destination, header.cluster)
    await this.#withDirectory(async (workDirectory) => {
      const stored = (await folder.list()).flatMap(({ about, verifiedAt }) =>
        verifiedAt === null ? [] : about.name,
      )
      for (const [name, image] of new Map(
        listUploadedImages(setup).map((uploaded) => [imageName(token, uploaded), uploaded]),
      )) {
        if (!images.includes(name) || stored.includes(name)) continue

        const path = await this.#pathOf(image)
        const encryptedPath = join(workDirectory, 'sealed')
        const { size: bytes } = await stat(path)
        // Require space for two copies of the image: the encrypted file to upload, and a download that verifies it.
        await assertFreeSpace(workDirectory, 2 * bytes, image.name)
        await encryptBackup(
          { path, secrets: {}, settings: null },
          { ...header, name, bytes, status: null },
          token,
          encryptedPath,
        )
        await folder.put(await checkBackup(encryptedPath), encryptedPath)
        await rm(encryptedPath)
      }
    })
  }

  /** Deletes this cluster's container image archives from a backup destination if no backup there refers to them. */
  async prune(destination: BackupDestination, cluster: string): Promise<void> {
    const folder = imageFolder(destination, cluster)
    // List the stored images first, and then the backups that refer to them. Uploads happen in the opposite order, so
    // an image from a concurrent upload is never mistaken for an unused image.
    const stored = await folder.list()
    if (stored.length === 0) return

    const unreadable: string[] = []
    const backups = await destination.list((name) => unreadable.push(name))
    if (unreadable.length > 0) {
      throw new Error(`all images are kept, because the unreadable backup ${unreadable[0]} may need them`)
    }

    const referencedImages = backups.flatMap(({ about }) => about.images ?? [])
    for (const { about } of stored) {
      if (!referencedImages.includes(about.name)) await folder.remove(about.name)
    }
  }

  /**
   * Copies a container image archive of a backup to this machine. Returns null on success, or the reason for the
   * failure.
   */
  async fetch(
    image: UploadedImage,
    cluster: string,
    token: Token,
    destinations: readonly BackupDestination[],
  ): Promise<string | null> {
    const { content } = this.#options
    if ((await content.find(image.sha256)) !== null) return null

    const name = imageName(token, image)
    const reasons: string[] = []
    for (const destination of destinations) {
      const folder = imageFolder(destination, cluster)
      try {
        const stored = (await folder.list()).find(({ about }) => about.name === name)
        if (stored === undefined) throw new Error('this backup location has no copy of the image')

        await this.#withDirectory(async (workDirectory) => {
          const encryptedPath = join(workDirectory, 'sealed')
          await assertFreeSpace(workDirectory, 2 * stored.about.bytes, image.name)
          await folder.fetch(name, encryptedPath)
          const { path } = await openBackup(encryptedPath, [token], join(workDirectory, 'open'), 'the image')
          await rm(encryptedPath)
          if ((await content.adoptLocal(path)).sha256 !== image.sha256) {
            throw new Error('the image has a wrong checksum')
          }
        })
        return null
      } catch (error) {
        reasons.push(`${destination.name}: ${errorText(error)}`)
      }
    }
    return reasons.join('; ') || 'images are backed up only to a folder or bucket, and none is configured'
  }

  /**
   * Returns the local path of an image archive. If this server lacks the archive, for example because it is for another
   * CPU architecture, the archive is first downloaded from another machine.
   */
  #pathOf({ sha256 }: UploadedImage): Promise<string> {
    const abortOnError = new AbortController()
    return this.#options.content.ensure(
      { name: 'images for a backup', sha256, size: null, url: null },
      { signal: abortOnError.signal, progress: ({ problem }) => problem && abortOnError.abort(problem) },
    )
  }

  #withDirectory(job: (workDirectory: string) => Promise<void>): Promise<void> {
    const workDirectory = join(this.#options.directory, 'image-work')
    return this.#jobs.run(async () => {
      await makeDirectoryDurably(workDirectory)
      await job(workDirectory).finally(() => rm(workDirectory, { recursive: true, force: true }))
    })
  }
}
