/**
 * Stores the Tang keys with which this machine unlocks other members' disks. Each member has its own key pair, so that
 * members can be revoked individually. The keys are stored outside the encrypted partition. Otherwise, after a power
 * failure, all machines would wait for each other to unlock.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync } from 'node:fs'
import { copyFile, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { removeDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { EncryptedDiskPaths } from '../../host/os/encrypted-layout/paths.ts'
import { offerSchema, type TangOffer } from './clevis.ts'
import { runTool, withTempDirectory } from './tools.ts'

/**
 * The two files of a Tang key pair, which are named OWNER.RANDOM.PART.jwk. `exchange` is written last, because this
 * machine offers the key pair to other machines as soon as that file exists.
 */
const KEY_PARTS = ['sign', 'exchange']

const ownerOf = (file: string): string => file.replace(/\..*/, '')

export class TangKeys {
  readonly #paths: EncryptedDiskPaths
  readonly #queue = new SerialQueue()

  constructor(diskPaths: EncryptedDiskPaths) {
    this.#paths = diskPaths
  }

  /** Returns the node IDs of the members that this machine holds a key pair for. */
  owners(): string[] {
    return [...new Set(this.#files().map(ownerOf))]
  }

  /**
   * Returns the Tang advertisement (the public keys) for a member's disk. The key pair is created only once, because
   * replacing it could leave the member unable to unlock its disk.
   */
  offerFor(owner: string): Promise<TangOffer> {
    return this.#queue.run(async () => {
      const key = (await this.#completeKeyOf(owner)) ?? (await this.#generateKey(owner))
      return await withTempDirectory(this.#paths.run, async (folder) => {
        for (const part of KEY_PARTS) await copyFile(this.#path(key, part), join(folder, `${part}.jwk`))
        const response = await runTool('tangd', [folder], { input: 'GET /adv HTTP/1.1\r\n\r\n' })
        return offerSchema.parse({ key, advertisement: jsonOrNull(response.slice(response.indexOf('{'))) })
      })
    })
  }

  deleteKeysOf(owner: string): Promise<void> {
    return this.#queue.run(async () => {
      for (const file of this.#files().filter((name) => ownerOf(name) === owner)) {
        await runTool('shred', ['--iterations=1', join(this.#paths.tang, file)])
        await removeDurably(join(this.#paths.tang, file))
      }
    })
  }

  async #completeKeyOf(owner: string): Promise<string | null> {
    for (const file of this.#files().filter((name) => ownerOf(name) === owner)) {
      const key = file.split('.', 2).join('.')
      // A file that exists but cannot be read is an error, because the key pair must not be replaced.
      const paths = KEY_PARTS.map((part) => this.#path(key, part))
      if (!paths.every((path) => existsSync(path))) continue
      const texts = await Promise.all(paths.map((path) => readFile(path, 'utf8')))
      if (texts.every((text) => jsonOrNull(text) !== null)) return key
    }
    return null
  }

  #generateKey(owner: string): Promise<string> {
    return withTempDirectory(this.#paths.run, async (folder) => {
      const key = `${owner}.${randomBytes(8).toString('hex')}`
      await runTool('tangd-keygen', [folder, ...KEY_PARTS])
      // Make the key files world-readable, because tangd does not run as root. The permissions of the parent
      // directories prevent other users from reaching the files.
      for (const part of KEY_PARTS) {
        await writeDurably(this.#path(key, part), await readFile(join(folder, `${part}.jwk`)), 0o644)
      }
      return key
    })
  }

  #files(): string[] {
    return existsSync(this.#paths.tang) ? readdirSync(this.#paths.tang) : []
  }

  #path(key: string, part: string): string {
    return join(this.#paths.tang, `${key}.${part}.jwk`)
  }
}
