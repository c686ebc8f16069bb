/** A lab machine that runs an HTTP file server instead of muster, and counts the bytes that it sends. */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { copyFile, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { K3S_FILES } from '../../src/core/kubernetes/k3s-release.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import type { LabHost } from './host.ts'
import type { Lab } from './lab.ts'
import { SHARED_PATH } from './lab-machine.ts'
import { until } from './until.ts'

const SERVER = join(import.meta.dirname, 'origin-server.ts')
const PORT = 8000
const DIRECTORY = 'origin'

export interface Published {
  readonly url: string
  readonly checksum: string
}

export class OriginServer {
  readonly #lab: Lab
  readonly host: LabHost

  private constructor(lab: Lab, host: LabHost) {
    this.#lab = lab
    this.host = host
  }

  static async start(lab: Lab): Promise<OriginServer> {
    await mkdir(join(lab.directory, 'shared', DIRECTORY))
    const host = await lab.addHost()
    host.spawn([process.execPath, SERVER, `${SHARED_PATH}/${DIRECTORY}`, String(PORT)])
    await until('the origin listens', async () => {
      const { stdout } = await host.exec(['ss', '-Hltn', `sport = :${PORT}`])
      return stdout !== ''
    })
    return new OriginServer(lab, host)
  }

  async publish(path: string, name: string): Promise<Published> {
    await copyFile(path, join(this.#lab.directory, 'shared', DIRECTORY, name))
    return { url: `http://${this.host.address}:${PORT}/${name}`, checksum: await checksumOf(path) }
  }

  /**
   * Publishes a binary and its checksum list in the layout of a k3s release. Returns the environment that makes it
   * muster's default release, downloaded from this server.
   */
  async publishK3s(path: string, version: string): Promise<Record<string, string>> {
    const arch = hostArchitecture() ?? 'amd64'
    const directory = join(this.#lab.directory, 'shared', DIRECTORY, version)
    await mkdir(directory)
    const { checksum } = await this.publish(path, `${version}/${K3S_FILES[arch]}`)
    await writeFile(join(directory, `sha256sum-${arch}.txt`), `${checksum}  ${K3S_FILES[arch]}\n`)
    return {
      MUSTER_K3S_MIRROR: `http://${this.host.address}:${PORT}`,
      MUSTER_K3S_TESTED: `${version} ${arch}=${checksum}`,
    }
  }

  /** Returns the bytes sent so far, including headers. */
  sent(): number {
    return this.host.bytes()?.sent ?? 0
  }
}

async function checksumOf(path: string): Promise<string> {
  const hash = createHash('sha256')
  for await (const chunk of createReadStream(path)) hash.update(chunk)
  return hash.digest('hex')
}
