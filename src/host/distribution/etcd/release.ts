/**
 * Downloads the etcd release that the configuration names, from its URL or another machine. The binaries are
 * unpacked next to the data:
 *
 *     <directory>/program-9f86d081884c7d65/    etcd, etcdctl, etcdutl
 */
import { createReadStream, createWriteStream, existsSync } from 'node:fs'
import { mkdir, readdir, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { syncDirectory, syncTree } from '../../base/files/durable-file.ts'
import { tarEntries } from '../../base/files/tar.ts'
import { isDirectoryInUse } from '../../base/processes.ts'
import type { Content } from '../../downloads/content.ts'
import { contentErrorToProblem } from '../../downloads/errors.ts'
import { etcdNotFetched, notAnEtcdRelease } from '../datastore-problems.ts'
import { BLOCKED_POLL_INTERVAL_MS } from '../timing.ts'

export type EtcdArchives = KubernetesSettings['artefacts']

const BINARY_NAMES: ReadonlySet<string> = new Set(['etcd', 'etcdctl', 'etcdutl'])

export class EtcdRelease {
  readonly binary: string
  readonly #release: EtcdArchives[number]
  readonly #contentStore: Pick<Content, 'ensure'>
  readonly #stopping = new AbortController()
  #isDownloading = false
  /** When fetching or unpacking the archive last failed, in monotonic milliseconds. */
  #failedAt = Number.NEGATIVE_INFINITY
  #problem: HostProblem | null = null

  constructor(directory: string, release: EtcdArchives[number], contentStore: Pick<Content, 'ensure'>) {
    this.binary = join(directory, `program-${release.sha256.slice(0, 16)}`, 'etcd')
    this.#release = release
    this.#contentStore = contentStore
  }

  /**
   * Downloads the etcd binary in the background if it is missing. Calls `onChange` on success or when the error
   * changes.
   */
  downloadIfMissing(onChange: () => void): void {
    const isDue = !this.#isDownloading && performance.now() - this.#failedAt > BLOCKED_POLL_INTERVAL_MS
    if (isDue && !existsSync(this.binary)) void this.#download(onChange)
  }

  get problem(): HostProblem | null {
    return existsSync(this.binary) ? null : etcdNotFetched(this.#problem).problem
  }

  stop(): void {
    this.#stopping.abort()
  }

  async #download(onChange: () => void): Promise<void> {
    this.#isDownloading = true
    const { sha256, url } = this.#release

    const reportProblem = (problem: HostProblem | null): void => {
      if (this.#stopping.signal.aborted || problem?.message === this.#problem?.message) return
      this.#problem = problem
      onChange()
    }

    try {
      const archive = await this.#contentStore.ensure(
        { sha256, size: null, url, name: 'etcd' },
        {
          signal: this.#stopping.signal,
          progress: ({ problem }) => reportProblem(problem && contentErrorToProblem(problem)),
        },
      )
      await unpack(archive, dirname(this.binary))
      this.#problem = null
      onChange()
    } catch (error) {
      this.#failedAt = performance.now()
      reportProblem(notAnEtcdRelease(errorText(error)).problem)
    } finally {
      this.#isDownloading = false
    }
  }
}

/** Extracts etcd's binaries into `directory` atomically, and removes earlier releases that no longer run. */
async function unpack(archive: string, directory: string): Promise<void> {
  const stagingDirectory = `${directory}.new`
  await rm(stagingDirectory, { recursive: true, force: true })
  await mkdir(stagingDirectory, { recursive: true })

  const compressed = createReadStream(archive)
  const tarStream = createGunzip()
  pipeline(compressed, tarStream).catch((error: Error) => tarStream.destroy(error))
  for await (const { header, body } of tarEntries(tarStream)) {
    const name = basename(header.name)
    if (header.type === 'file' && BINARY_NAMES.has(name)) {
      await pipeline(body, createWriteStream(join(stagingDirectory, name), { mode: 0o755 }))
    }
  }

  if (!(await readdir(stagingDirectory)).includes('etcd')) throw new Error('it does not contain etcd')
  await syncTree(stagingDirectory)

  // The directory still exists if only its etcd binary was deleted.
  await rm(directory, { recursive: true, force: true })
  await rename(stagingDirectory, directory)
  await syncDirectory(dirname(directory))

  for (const name of await readdir(dirname(directory))) {
    if (
      /^program-[0-9a-f]{16}(\.new)?$/.test(name) &&
      name !== basename(directory) &&
      !(await isDirectoryInUse(name))
    ) {
      await rm(join(dirname(directory), name), { recursive: true, force: true })
    }
  }
}
