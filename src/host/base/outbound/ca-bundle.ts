/** Writes all CAs that muster trusts to one file, for programs that read only one: containerd, restic and Helm. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { writeDurablySync } from '../files/durable-file.ts'
import { readTextOrNull } from '../files/read.ts'
import { TemporaryDirectoryError } from '../files/temporary-directory.ts'
import type { WriteLog } from '../log/log.ts'
import { pollEvery } from '../shared-timer.ts'
import type { Variables } from './settings.ts'
import { trustedPem } from './trusted-cas.ts'

const REFRESH_MS = 60_000

/** Keeps the daemon's bundle current, so that a new or renewed CA needs no restart. Returns a function that stops. */
export function maintainCaBundle(env: Variables & { ORIGIN_CA_BUNDLE: string }, log: WriteLog): () => void {
  const refresh = (): void => {
    const pem = trustedPem(env)
    try {
      if (readTextOrNull(env.ORIGIN_CA_BUNDLE) !== pem) writeDurablySync(env.ORIGIN_CA_BUNDLE, pem)
    } catch (error) {
      log('warn', 'ca-bundle.not-written', { message: errorText(error) })
    }
  }
  refresh()
  return pollEvery(REFRESH_MS, refresh)
}

/** The temporary bundles of this process, by their content. */
const temporary = new Map<string, string>()

/** Returns the path of a bundle that is deleted when the process exits. */
export function temporaryCaBundle(env: Variables): string {
  const pem = trustedPem(env)
  const known = temporary.get(pem)
  if (known !== undefined) return known
  try {
    const directory = mkdtempSync(join(tmpdir(), 'muster-ca-'))
    process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
    const path = join(directory, 'ca-bundle.pem')
    writeFileSync(path, pem)
    temporary.set(pem, path)
    return path
  } catch (error) {
    throw new TemporaryDirectoryError(errorCode(error))
  }
}
