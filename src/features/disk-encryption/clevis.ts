/** Encrypts and decrypts passphrases with Clevis. Cluster members are found by broadcast, and Tang servers by URL. */
import { hash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { EncryptionError } from '../../host/os/encrypted-layout/errors.ts'
import { UNLOCK_SERVER_PORT } from '../../host/os/encrypted-layout/paths.ts'
import { isTang, type UnlockServer } from './core/unlock-servers.ts'
import { findUnlockServer } from './find-unlock-server.ts'
import type { StoredBinding } from './luks.ts'
import { runTool, withTempDirectory } from './tools.ts'

export const offerSchema = z.object({
  key: z.string().regex(/^[\w.-]{1,128}$/),
  /** The Tang server's signed list of its public keys. */
  advertisement: z.looseObject({ payload: z.string().max(4_096) }),
})
export type TangOffer = z.infer<typeof offerSchema>

/**
 * The placeholder URL that Clevis stores when a cluster member acts as the Tang server. At unlock time, curl maps the
 * host name to the member's current IP address. A stored IP address would stop working when DHCP changes it.
 */
const MEMBER_URL = `http://keeper.invalid:${UNLOCK_SERVER_PORT}`
/** curl settings for Clevis, which otherwise waits indefinitely for a server that does not respond. */
const CURL_CONFIG = 'connect-timeout = 5\nmax-time = 30\nmax-filesize = 65536\n'

export class Clevis {
  readonly #workDirectory: string
  readonly #signal: AbortSignal

  constructor(workDirectory: string, signal: AbortSignal) {
    this.#workDirectory = workDirectory
    this.#signal = signal
  }

  async fetchOffer({ id: url }: UnlockServer): Promise<TangOffer> {
    const text = await this.#run('curl', ['--silent', '--show-error', '--fail', '--globoff', `${url}/adv`])
    const { data: advertisement } = offerSchema.shape.advertisement.safeParse(jsonOrNull(text))
    if (advertisement === undefined) throw new EncryptionError('the response is not a Tang advertisement')
    return { key: hash('sha256', advertisement.payload), advertisement }
  }

  encrypt(passphrase: string, server: UnlockServer, { advertisement: adv }: TangOffer): Promise<string> {
    const { id, thumbprint: thp } = server
    const pin = { url: isTang(server) ? id : MEMBER_URL, adv, thp }
    return this.#run('clevis', ['encrypt', 'tang', JSON.stringify(pin)], passphrase)
  }

  async decrypt({ keeper, key, jwe }: Pick<StoredBinding, 'keeper' | 'key' | 'jwe'>): Promise<string> {
    if (isTang(keeper)) return await this.#run('clevis', ['decrypt'], jwe)

    let failure: unknown
    for (const host of await this.find(key)) {
      try {
        return await this.#run('clevis', ['decrypt'], jwe, `connect-to = "::${host}:"\n`)
      } catch (error) {
        failure = error
      }
    }
    throw failure
  }

  /** Returns the addresses of the machines on the LAN that claim to have the key. Throws if there are none. */
  async find(key: string): Promise<string[]> {
    const hosts = await findUnlockServer(key, this.#signal)
    if (hosts.length === 0) throw new EncryptionError('the unlock server does not answer on this LAN')
    return hosts
  }

  #run(binary: string, args: readonly string[], input?: string, extraCurlConfig = ''): Promise<string> {
    return withTempDirectory(this.#workDirectory, async (folder) => {
      await writeFile(join(folder, '.curlrc'), CURL_CONFIG + extraCurlConfig)
      return await runTool(binary, args, { input, env: { CURL_HOME: folder }, signal: this.#signal })
    })
  }
}
