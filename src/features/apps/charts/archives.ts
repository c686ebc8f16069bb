/**
 * Gives k3s' Helm job the chart archives that a configuration lists by URL and checksum. Each server gets an archive
 * from an offline bundle, another machine or the URL, and copies it into the directory that k3s serves under /static.
 */
import { existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type ChartDownload, STATIC_CHARTS } from '../../../config/manifest/chart-manifest.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { replaceFile } from '../../../host/distribution/kubernetes/binary/binary.ts'
import type { Content } from '../../../host/downloads/content.ts'

const RETRY_DELAY_MS = 60_000

/** Fetches a chart archive in the background. Returns why this server does not have it yet, or null if it does. */
export type SupplyChart = (download: ChartDownload) => string | null

export function chartSupplier(
  content: Pick<Content, 'ensure' | 'adoptLocal'>,
  clock: Clock,
  dataDirectory: string,
): SupplyChart {
  const directory = join(dataDirectory, 'server', STATIC_CHARTS)
  const attempts = new Map<string, { dueAt: number; reason: string }>()

  const installArchive = async (download: ChartDownload, path: string): Promise<void> => {
    // Cancel the download at its first error. Otherwise it would be retried forever, even after the app is removed.
    const abort = new AbortController()
    const source = await content.ensure(
      { ...download, name: 'the chart archive', size: null },
      { signal: abort.signal, progress: ({ problem }) => problem && abort.abort(problem) },
    )

    // k3s serves this directory without authentication. An index page keeps k3s from listing the archives.
    await mkdir(directory, { recursive: true })
    await writeFile(join(directory, 'index.html'), '')
    await replaceFile(source, path, 0o600)
  }

  return (download) => {
    const path = join(directory, `${download.sha256}.tgz`)
    const isInstalled = existsSync(path)

    const key = `${isInstalled} ${path} ${download.url}`
    const attempt = attempts.get(key) ?? {
      dueAt: clock.monotonic(),
      reason: 'muster is fetching the chart archive',
    }
    attempts.set(key, attempt)

    if (attempt.dueAt <= clock.monotonic()) {
      attempt.dueAt = Number.POSITIVE_INFINITY
      // Keep a placed archive in the content store, so that servers that join later can fetch it from this one.
      const work = isInstalled
        ? content.adoptLocal(path)
        : installArchive(download, path).then(() => attempts.delete(key))
      work.catch((error: unknown) =>
        attempts.set(key, { dueAt: clock.monotonic() + RETRY_DELAY_MS, reason: errorText(error) }),
      )
    }

    return isInstalled ? null : attempt.reason
  }
}
