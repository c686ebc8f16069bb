/** Fetches large files from a URL, another machine or an offline bundle, and caches file checksums. */
import { type BigIntStats, statSync } from 'node:fs'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { Artefact } from '../../../../core/file-sources.ts'
import { computeFileSha256 } from '../../../base/files/checksum.ts'
import type { Content } from '../../../downloads/content.ts'
import { notFetched } from '../problems/kubernetes-problems.ts'

export type ArtefactStore = Pick<Content, 'ensure' | 'offer' | 'keep' | 'find'>

export interface FetchOptions {
  readonly signal: AbortSignal
  onProblem(problem: HostProblem | null): void
}

/** Fetches a file into the content store. `key` is the file's configuration key, for error messages. */
export const fetchArtefact = (
  kind: KubernetesKind,
  store: Pick<ArtefactStore, 'ensure'>,
  artefact: Artefact,
  key: string,
  { signal, onProblem }: FetchOptions,
): Promise<string> =>
  store.ensure(artefact, {
    signal,
    progress: ({ problem }) => onProblem(problem === null ? null : notFetched(kind, problem, key)),
  })

/** Avoids the thread pool, because every manifest is checked every few seconds. */
function statOrNull(path: string): BigIntStats | null {
  try {
    return statSync(path, { bigint: true })
  } catch {
    return null
  }
}

export class ChecksumCache {
  readonly #checksums = new Map<string, { readonly fileIdentity: string; readonly sha256: string }>()

  async sha256(path: string): Promise<string | null> {
    const stats = statOrNull(path)
    if (stats === null || !stats.isFile()) return null

    const fileIdentity = [stats.dev, stats.ino, stats.size, stats.mtimeNs, stats.ctimeNs].join()
    const cached = this.#checksums.get(path)
    if (cached?.fileIdentity === fileIdentity) return cached.sha256

    const sha256 = await computeFileSha256(path)
    this.#checksums.set(path, { fileIdentity, sha256 })
    return sha256
  }
}
