/** Writes all CAs that muster trusts to one file, for programs that read only one: containerd, restic and Helm. */
import { randomUUID } from 'node:crypto'
import { closeSync, existsSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { SHARED_MEMORY_DIRECTORY } from '../files/anonymous-file.ts'
import { writeDurablySync } from '../files/durable-file.ts'
import { readTextOrNull } from '../files/read.ts'
import { TemporaryDirectoryError } from '../files/temporary-directory.ts'
import type { WriteLog } from '../log/log.ts'
import { pollEvery } from '../shared-timer.ts'
import { CA_FILE_VARIABLES, type Variables } from './settings.ts'
import { trustedPem } from './trusted-cas.ts'

const REFRESH_INTERVAL_MS = 60_000

/** Keeps the daemon's bundle current, so that a new or renewed CA needs no restart. Returns a function that stops. */
export function maintainCaBundle(env: Variables & { ORIGIN_CA_BUNDLE: string }, log: WriteLog): () => void {
  const refresh = (): void => {
    // Keep a configured CA while its file is missing. containerd reads the bundle only once, so it would otherwise
    // need a restart when the file is back.
    const isFileMissing = CA_FILE_VARIABLES.some((name) => env[name] && !readTextOrNull(env[name]))
    if (isFileMissing && existsSync(env.ORIGIN_CA_BUNDLE)) return

    const pem = trustedPem(env)
    try {
      if (readTextOrNull(env.ORIGIN_CA_BUNDLE) !== pem) writeDurablySync(env.ORIGIN_CA_BUNDLE, pem)
    } catch (error) {
      log('warn', 'ca-bundle.not-written', { message: errorText(error) })
    }
  }

  refresh()
  return pollEvery(REFRESH_INTERVAL_MS, refresh)
}

/** The temporary bundles of this process, by their content. */
const temporaryBundles = new Map<string, string>()

/** Returns the path of a bundle that exists as long as this process. */
export function temporaryCaBundle(env: Variables): string {
  const pem = trustedPem(env)
  const path = temporaryBundles.get(pem) ?? writeTemporaryBundle(pem)
  temporaryBundles.set(pem, path)
  return path
}

/** The file is unlinked, so that not even a killed process leaves it behind. */
function writeTemporaryBundle(pem: string): string {
  let lastError: unknown
  for (const directory of [SHARED_MEMORY_DIRECTORY, tmpdir()]) {
    let descriptor: number | undefined
    try {
      const path = join(directory, `muster-${randomUUID()}`)
      descriptor = openSync(path, 'wx', 0o600)
      rmSync(path)
      writeFileSync(descriptor, pem)
      return `/proc/${process.pid}/fd/${descriptor}`
    } catch (error) {
      // A partial file keeps its space for as long as it is open.
      if (descriptor !== undefined) closeSync(descriptor)
      lastError = error
    }
  }

  throw new TemporaryDirectoryError(errorCode(lastError))
}
