/**
 * k3s unpacks itself into `data/<hash>`, up to 300 MB for each version, and never deletes an old one:
 * containers may still run its programs. It syncs nothing there, and later only asks whether `bin/k3s` exists.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, readlink, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { execa } from 'execa'
import { sha256Of } from '../../../base/files/checksum.ts'
import { syncDirectory, syncTree, writeDurably } from '../../../base/files/durable-file.ts'
import { filesIn, isBlank } from '../power-cut/torn-files.ts'

const UNPACKED = /^[0-9a-f]{64}$/
/** k3s' links to the last two versions. */
const LINKS = ['current', 'previous']

/**
 * Unpacks k3s while this machine waits to join. Only where k3s never ran: elsewhere the links would change
 * under the running version. k3s locks the directory, and a start repeats what fails here.
 */
export async function unpackAhead(program: string, data: string, signal: AbortSignal): Promise<void> {
  if (existsSync(join(data, 'data'))) return
  // k3s unpacks, then its ctr refuses the argument. Old releases know no variable for the directory.
  await execa(program, ['ctr', '--data-dir', data], { reject: false, stdio: 'ignore', cancelSignal: signal })
}

/** Except for the last two, and those in use. */
export async function removeOldVersions(data: string): Promise<void> {
  const directory = join(data, 'data')
  const names = await versionsIn(directory)
  const links = await Promise.all(LINKS.map((link) => readlink(join(directory, link)).catch(() => '')))
  const old = names.filter((name) => !links.some((path) => basename(path) === name))
  if (old.length === 0) return
  const running = await runningPrograms()
  for (const name of old) {
    const isInUse = running.some((program) => program.includes(`/${name}/`))
    if (!isInUse) await removeVersion(directory, name)
  }
}

/** In a version that muster has checked and synced, so that it reads each only once. */
const CHECKED = '.muster-checked'

/** k3s unpacks them again when it needs them. It must not be running. @returns their paths */
export async function removeTornVersions(data: string): Promise<string[]> {
  const directory = join(data, 'data')
  const current = join(directory, 'current')
  const torn: string[] = []
  for (const name of await versionsIn(directory)) {
    const path = join(directory, name)
    if (existsSync(join(path, CHECKED))) continue
    const isCurrent = basename(await readlink(current).catch(() => '')) === name
    const bin = join(path, 'bin')
    if ((await isWhole(bin)) && (!isCurrent || (await hasCniLinks(bin, join(directory, 'cni'))))) {
      await syncTree(path)
      await writeDurably(join(path, CHECKED), '')
      continue
    }
    // Otherwise k3s would make this link `previous`, and forget the version before.
    if (isCurrent) await rm(current)
    await removeVersion(directory, name)
    torn.push(path)
  }
  return torn
}

/** By k3s' own lists. A list of checksums that was cut short lacks files that are there. */
async function isWhole(bin: string): Promise<boolean> {
  const sums = new Map((await pairsIn(bin, '.sha256sums')).map(([sum, name]) => [join(bin, name), sum]))
  const files = (await filesIn(bin, { recursive: true })).filter((path) => !basename(path).startsWith('.'))
  for (const path of files) if (!sums.has(path) && (await isBlank(path))) return false
  for (const [path, sum] of sums) if ((await sha256Of(path).catch(() => null)) !== sum) return false
  for (const [name, target] of await pairsIn(bin, '.links'))
    if ((await readlink(join(bin, name)).catch(() => null)) !== target) return false
  return sums.size > 0
}

/** k3s links its CNI plugins into `cni` last, when the version already counts as unpacked. Old releases do not. */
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

/** Renames it first, because k3s would run a half-deleted one. */
async function removeVersion(directory: string, name: string): Promise<void> {
  const removed = join(directory, 'removed')
  await rm(removed, { recursive: true, force: true })
  await rename(join(directory, name), removed)
  await syncDirectory(directory)
  await rm(removed, { recursive: true })
}

async function runningPrograms(): Promise<string[]> {
  const processes = (await readdir('/proc')).filter((name) => /^\d+$/.test(name))
  return await Promise.all(processes.map((pid) => readlink(`/proc/${pid}/exe`).catch(() => '')))
}
