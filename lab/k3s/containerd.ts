/**
 * Imitates how a power cut affects containerd's images. containerd unpacks an image once, for its first container. It
 * syncs its metadata, but syncs the files only with `sync_fs`. A copy of the archive represents those files.
 */
import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import * as z from 'zod'

const Manifest = z.array(z.object({ RepoTags: z.array(z.string()) }))

const SNAPSHOTS = 'containerd/io.containerd.snapshotter.v1.overlayfs/snapshots'

const filesIn = (directory: string, extension: string): string[] =>
  (existsSync(directory) ? readdirSync(directory) : [])
    .filter((name) => name.endsWith(extension))
    .map((name) => join(directory, name))

export class Containerd {
  readonly #agent: string
  readonly #syncs: boolean
  /** Why no sandbox can be created, or null. */
  readonly sandboxError: string | null

  /** @param sandboxImage Without it the fake writes no config.toml, and muster skips its serving checks. */
  constructor(dataDirectory: string, sandboxImage: string | null = null) {
    this.#agent = join(dataDirectory, 'agent')
    const dropIns = filesIn(join(this.#agent, 'etc/containerd/config-v3.toml.d'), '.toml')
    const isBroken = dropIns.some((path) => readFileSync(path, 'utf8').includes('BinaryName = "/bin/false"'))
    this.sandboxError = isBroken
      ? 'OCI runtime create failed: /bin/false did not terminate successfully'
      : null
    if (sandboxImage !== null) {
      mkdirSync(join(this.#agent, 'etc/containerd'), { recursive: true })
      writeFileSync(join(this.#agent, 'etc/containerd/config.toml'), `sandbox = "${sandboxImage}"\n`)
    }
    this.#syncs = dropIns.some((path) =>
      /diff-service["']\]\s+sync_fs = true/.test(readFileSync(path, 'utf8')),
    )
  }

  /** Returns the final phase of a pod with this image, or null if the image is missing. */
  run(image: string): 'Succeeded' | 'Failed' | null {
    const archive = filesIn(join(this.#agent, 'images'), '.tar').find((path) =>
      imagesIn(path).includes(image),
    )
    if (archive === undefined) return null
    const bytes = readFileSync(archive)
    const snapshot = join(this.#agent, SNAPSHOTS, createHash('sha256').update(bytes).digest('hex'))
    const unpacked = join(snapshot, 'fs/var/tmp/archive')
    if (!existsSync(join(snapshot, 'committed'))) {
      // Delete the old snapshot first, because ext4 would flush an overwritten file to disk.
      rmSync(snapshot, { recursive: true, force: true })
      mkdirSync(dirname(unpacked), { recursive: true })
      writeFileSync(unpacked, bytes, { flush: this.#syncs })
      writeFileSync(join(snapshot, 'committed'), '', { flush: true })
    }
    return readFileSync(unpacked).equals(bytes) ? 'Succeeded' : 'Failed'
  }
}

function imagesIn(archive: string): string[] {
  const { status, stdout } = spawnSync('tar', ['-xOf', archive, 'manifest.json'], { encoding: 'utf8' })
  return status === 0 ? Manifest.parse(JSON.parse(stdout)).flatMap(({ RepoTags }) => RepoTags) : []
}
