/** Writes all CAs that muster trusts to one file, for programs that read only one: containerd, restic and Helm. */
import { randomUUID } from 'node:crypto'
import { closeSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { SHARED_MEMORY_DIRECTORY } from '../files/anonymous-file.ts'
import { writeDurablySync } from '../files/durable-file.ts'
import { readTextOrNull } from '../files/read.ts'
import { TemporaryDirectoryError } from '../files/temporary-directory.ts'
import type { WriteLog } from '../log/log.ts'
import { pollEvery } from '../shared-timer.ts'
import { CA_FILE_VARIABLES, type Variables } from './settings.ts'
import { readCaFile, trustedPem } from './trusted-cas.ts'

const REFRESH_INTERVAL_MS = 60_000

const FILE_VARIABLES = [...CA_FILE_VARIABLES, 'NODE_EXTRA_CA_CERTS']

type BundleVariables = Variables & { ORIGIN_CA_BUNDLE: string }

/**
 * Keeps the daemon's bundle current, so that a new or renewed CA needs no restart. Returns a function that stops.
 * @param report receives the current problems at each refresh
 */
export function maintainCaBundle(
  env: BundleVariables,
  log: WriteLog,
  report?: (problems: HostProblem[]) => void,
): () => void {
  const write = (path: string, text: string | null): void => {
    try {
      if (readTextOrNull(path) === text) return
      if (text === null) rmSync(path)
      else writeDurablySync(path, text)
    } catch (error) {
      log('warn', 'ca-bundle.not-written', { message: errorText(error) })
    }
  }

  const refresh = (): void => {
    const files = FILE_VARIABLES.map((name) => inspectCaFile(env, name))
    for (const { copyPath, copy } of files) write(copyPath, copy)

    // Keep a configured CA while its file is unusable. containerd reads the bundle only once, so it would otherwise
    // need a restart when the file is back.
    const unusableFiles = files.filter(({ error }) => error !== null)
    const substitutes = Object.fromEntries(unusableFiles.map(({ name, copyPath }) => [name, copyPath]))
    write(env.ORIGIN_CA_BUNDLE, trustedPem({ ...env, ...substitutes }))

    // The configuration reports `origin.ca_file` itself.
    report?.(unusableFileProblems(unusableFiles.filter(({ name }) => name !== 'ORIGIN_CA_FILE')))
  }

  refresh()
  return pollEvery(REFRESH_INTERVAL_MS, refresh)
}

interface CaFile {
  /** The variable that names the file. */
  readonly name: string
  readonly error: string | null
  readonly copyPath: string
  /** The file's path and its last usable certificates, or null if it never had any. */
  readonly copy: string | null
}

function inspectCaFile(env: BundleVariables, name: string): CaFile {
  const path = env[name]
  const copyPath = `${env.ORIGIN_CA_BUNDLE}.${name}`
  if (!path) return { name, error: null, copyPath, copy: null }

  // The heading keeps a copy from standing in for another file, after the variable has changed.
  const heading = `# ${path}\n`
  try {
    return { name, error: null, copyPath, copy: `${heading}${readCaFile(path, name)}` }
  } catch (error) {
    const lastCopy = readTextOrNull(copyPath)
    return { name, error: errorText(error), copyPath, copy: lastCopy?.startsWith(heading) ? lastCopy : null }
  }
}

function unusableFileProblems(files: readonly CaFile[]): HostProblem[] {
  if (files.length === 0) return []
  return [
    {
      code: 'config.file-unusable',
      message: files.map(({ error }) => error).join('; '),
      hint: 'restore the file, and muster uses it within a minute. Or remove the variable from /etc/default/muster or /etc/environment, and restart muster',
    },
  ]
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
