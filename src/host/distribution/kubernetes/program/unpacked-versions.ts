/**
 * Verifies and prunes the `data/<hash>` directories into which k3s extracts itself (up to 300 MB each). k3s never
 * deletes them, as containers may use their binaries. It does not fsync them, and checks only that `bin/k3s` exists.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, readlink, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { sha256Of } from '../../../base/files/checksum.ts'
import { syncDirectory, syncTree, writeDurably } from '../../../base/files/durable-file.ts'
import { isInUse } from '../../../base/processes.ts'
import { runProgram } from '../../../base/run-program.ts'
import { filesIn, isBlank } from '../power-cut/torn-files.ts'

const UNPACKED = /^[0-9a-f]{64}$/
/** The names of the symlinks with which k3s points to the last two versions that it extracted. */
const LINKS = ['current', 'previous']

/**
 * Makes k3s extract its embedded binaries while this machine waits to join, which shortens the first start. Does
 * nothing if k3s has run before, because extracting would change the running version's symlinks. Errors are harmless,
 * because k3s locks the directory and repeats a failed extraction at startup.
 */
export async function unpackAhead(program: string, data: string, signal: AbortSignal): Promise<void> {
  if (existsSync(join(data, 'data'))) return
  // `k3s ctr` is run only because it makes k3s extract itself, so it does not matter that ctr then rejects --data-dir.
  // The flag is needed because old k3s releases ignore K3S_DATA_DIR.
  await runProgram(program, ['ctr', '--data-dir', data], { signal })
}

/** Deletes extracted k3s versions, except for the last two and any that a running process uses. */
export async function removeOldVersions(data: string): Promise<void> {
  const directory = join(data, 'data')
  const names = await versionsIn(directory)
  const links = await Promise.all(LINKS.map((link) => readlink(join(directory, link)).catch(() => '')))
  const old = names.filter((name) => !links.some((path) => basename(path) === name))
  for (const name of old) if (!(await isInUse(name))) await removeVersion(directory, name)
}

/** A flag file in each extracted k3s version that muster has verified and flushed, so that it is verified only once. */
const CHECKED = '.muster-checked'

/**
 * Deletes corrupt extracted versions that no process runs from, and returns their paths. k3s extracts them again. k3s
 * must be stopped.
 */
export async function removeTornVersions(data: string): Promise<string[]> {
  const directory = join(data, 'data')
  const current = join(directory, 'current')
  const torn: string[] = []
  for (const name of await versionsIn(directory)) {
    const path = join(directory, name)
    if (existsSync(join(path, CHECKED))) continue
    const isCurrent = basename(await readlink(current).catch(() => '')) === name
    const bin = join(path, 'bin')
    if ((await isIntact(bin)) && (!isCurrent || (await hasCniLinks(bin, join(directory, 'cni'))))) {
      await syncTree(path)
      await writeDurably(join(path, CHECKED), '')
      continue
    }
    // containerd's shims outlive k3s, and containerd loses a pod's sandbox if the program of its shim is gone.
    if (await isInUse(name)) continue
    // Remove k3s' `data/current` symlink if it points to the corrupt directory. Otherwise k3s would rename it to
    // `data/previous` at its next start, and so lose the link to the last good version.
    if (isCurrent) await rm(current)
    await removeVersion(directory, name)
    torn.push(path)
  }
  return torn
}

/**
 * Verifies an extracted k3s against its `.sha256sums` and `.links` files. An unlisted file that is empty or all zeros
 * also fails the check, because a power cut may have truncated the lists too.
 */
async function isIntact(bin: string): Promise<boolean> {
  const sums = new Map((await pairsIn(bin, '.sha256sums')).map(([sum, name]) => [join(bin, name), sum]))
  const files = (await filesIn(bin, { recursive: true })).filter((path) => !basename(path).startsWith('.'))
  for (const path of files) if (!sums.has(path) && (await isBlank(path))) return false
  for (const [path, sum] of sums) if ((await sha256Of(path).catch(() => null)) !== sum) return false
  for (const [name, listed] of await pairsIn(bin, '.links')) {
    const link = join(bin, name)
    // A link may lead to another program than the listed one, because k3s redirects its iptables links at first use.
    if (!existsSync(link) && (await readlink(link).catch(() => null)) !== listed) return false
  }
  return sums.size > 0
}

/** Whether k3s has created the symlinks for all of its CNI plugins. True for old releases without a `cni` directory. */
async function hasCniLinks(bin: string, cni: string): Promise<boolean> {
  if (!existsSync(cni)) return true
  const plugins = (await pairsIn(bin, '.links')).filter(([, target]) => target === 'cni')
  return plugins.every(([name]) => existsSync(join(cni, name)))
}

async function pairsIn(bin: string, list: string): Promise<(readonly [string, string])[]> {
  const text = await readFile(join(bin, list), 'utf8').catch(() => '')
  return [...text.matchAll(/^(\S+) +(\S+)$/gm)].map(([, first = '', second = '']) => [first, second])
}

const versionsIn = async (directory: string): Promise<string[]> =>
  (await readdir(directory).catch(() => [])).filter((name) => UNPACKED.test(name))

/** Deletes an extracted version. The directory is renamed first, because k3s would run a partially deleted version. */
async function removeVersion(directory: string, name: string): Promise<void> {
  const removed = join(directory, 'removed')
  await rm(removed, { recursive: true, force: true })
  await rename(join(directory, name), removed)
  await syncDirectory(directory)
  await rm(removed, { recursive: true })
}
