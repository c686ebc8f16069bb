/**
 * Verifies and prunes the `data/<hash>` directories into which k3s extracts itself (up to 300 MB each). k3s never
 * deletes them, as containers may use their binaries. It does not fsync them, and checks only that `bin/k3s` exists.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, readlink, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { computeFileSha256 } from '../../../base/files/checksum.ts'
import { syncDirectory, syncTree, writeDurably } from '../../../base/files/durable-file.ts'
import { isDirectoryInUse } from '../../../base/processes.ts'
import { runProgram } from '../../../base/run-program.ts'
import { isBlankFile, listFiles } from '../power-cut/torn-files.ts'

const VERSION_DIRECTORY_PATTERN = /^[0-9a-f]{64}$/
/** The names of the symlinks with which k3s points to the last two versions that it extracted. */
const VERSION_LINKS = ['current', 'previous']

/**
 * Makes k3s extract its embedded binaries while this machine waits to join, which shortens the first start. Does
 * nothing if k3s has run before, because extracting would change the running version's symlinks. Errors are harmless,
 * because k3s locks the directory and repeats a failed extraction at startup.
 */
export async function unpackAhead(binary: string, dataDirectory: string, signal: AbortSignal): Promise<void> {
  if (existsSync(join(dataDirectory, 'data'))) return
  // `k3s ctr` is run only because it makes k3s extract itself, so it does not matter that ctr then rejects --data-dir.
  // The flag is needed because old k3s releases ignore K3S_DATA_DIR.
  await runProgram(binary, ['ctr', '--data-dir', dataDirectory], { signal })
}

/** Deletes extracted k3s versions, except for the last two and any that a running process uses. */
export async function removeOldVersions(dataDirectory: string): Promise<void> {
  const directory = join(dataDirectory, 'data')
  const names = await listVersions(directory)
  const links = await Promise.all(
    VERSION_LINKS.map((link) => readlink(join(directory, link)).catch(() => '')),
  )

  const oldVersions = names.filter((name) => !links.some((path) => basename(path) === name))
  for (const name of oldVersions) if (!(await isDirectoryInUse(name))) await removeVersion(directory, name)
}

/** A flag file in each extracted k3s version that muster has verified and flushed, so that it is verified only once. */
const CHECKED_FLAG_FILE = '.muster-checked'

/**
 * Deletes corrupt extracted versions that no process runs from, and returns their paths. k3s extracts them again. k3s
 * must be stopped.
 */
export async function removeTornVersions(dataDirectory: string): Promise<string[]> {
  const directory = join(dataDirectory, 'data')
  const currentLink = join(directory, 'current')
  const removedPaths: string[] = []

  for (const name of await listVersions(directory)) {
    const path = join(directory, name)
    if (existsSync(join(path, CHECKED_FLAG_FILE))) continue

    const isCurrent = basename(await readlink(currentLink).catch(() => '')) === name
    const binDirectory = join(path, 'bin')
    if (
      (await isIntact(binDirectory)) &&
      (!isCurrent || (await hasCniLinks(binDirectory, join(directory, 'cni'))))
    ) {
      await syncTree(path)
      await writeDurably(join(path, CHECKED_FLAG_FILE), '')
      continue
    }

    // containerd's shims outlive k3s, and containerd loses a pod's sandbox if the binary of its shim is gone.
    if (await isDirectoryInUse(name)) continue
    // Remove k3s' `data/current` symlink if it points to the corrupt directory. Otherwise k3s would rename it to
    // `data/previous` at its next start, and so lose the link to the last good version.
    if (isCurrent) await rm(currentLink)
    await removeVersion(directory, name)
    removedPaths.push(path)
  }
  return removedPaths
}

/**
 * Verifies an extracted k3s against its `.sha256sums` and `.links` files. An unlisted file that is empty or all zeros
 * also fails the check, because a power cut may have truncated the lists too.
 */
async function isIntact(binDirectory: string): Promise<boolean> {
  const checksums = new Map(
    (await readTwoColumnFile(binDirectory, '.sha256sums')).map(([checksum, name]) => [
      join(binDirectory, name),
      checksum,
    ]),
  )
  const files = (await listFiles(binDirectory, { recursive: true })).filter(
    (path) => !basename(path).startsWith('.'),
  )

  for (const path of files) if (!checksums.has(path) && (await isBlankFile(path))) return false
  for (const [path, checksum] of checksums) {
    if ((await computeFileSha256(path).catch(() => null)) !== checksum) return false
  }

  for (const [name, listedTarget] of await readTwoColumnFile(binDirectory, '.links')) {
    const link = join(binDirectory, name)
    // A link may lead to another program than the listed one, because k3s redirects its iptables links at first use.
    if (!existsSync(link) && (await readlink(link).catch(() => null)) !== listedTarget) return false
  }
  return checksums.size > 0
}

/** Whether k3s has created the symlinks for all of its CNI plugins. True for old releases without `data/cni`. */
async function hasCniLinks(binDirectory: string, cniDirectory: string): Promise<boolean> {
  if (!existsSync(cniDirectory)) return true
  const plugins = (await readTwoColumnFile(binDirectory, '.links')).filter(([, target]) => target === 'cni')
  return plugins.every(([name]) => existsSync(join(cniDirectory, name)))
}

async function readTwoColumnFile(
  binDirectory: string,
  fileName: string,
): Promise<(readonly [string, string])[]> {
  const text = await readFile(join(binDirectory, fileName), 'utf8').catch(() => '')
  return [...text.matchAll(/^(\S+) +(\S+)$/gm)].map(([, first = '', second = '']) => [first, second])
}

const listVersions = async (directory: string): Promise<string[]> =>
  (await readdir(directory).catch(() => [])).filter((name) => VERSION_DIRECTORY_PATTERN.test(name))

/** Deletes an extracted version. The directory is renamed first, because k3s would run a partially deleted version. */
async function removeVersion(directory: string, name: string): Promise<void> {
  const trashPath = join(directory, 'removed')
  await rm(trashPath, { recursive: true, force: true })
  await rename(join(directory, name), trashPath)
  await syncDirectory(directory)
  await rm(trashPath, { recursive: true })
}
