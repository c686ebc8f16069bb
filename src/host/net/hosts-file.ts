/**
 * Writes the machines' names into /etc/hosts, which the C library, systemd-resolved, Go and musl all read,
 * without changing how other names are resolved.
 *
 * Each line ends with the mesh interface, so muster finds it wherever a person moves it, and a reset needs no
 * configuration:
 *
 *     10.86.0.2 rack-2.shop-12.muster # muster0
 */
import { open, readFile, realpath, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { errorCode } from '../../core/base/error-text.ts'
import type { MeshName } from '../../core/mesh-order.ts'
import { syncDirectory } from '../base/files/durable-file.ts'

export const HOSTS_FILE = '/etc/hosts'

export function withNames(text: string, interfaceName: string, names: readonly MeshName[]): string {
  const others = text
    .split('\n')
    .filter((line) => !isOf(interfaceName, line))
    .join('\n')
  if (names.length === 0) return others
  const gap = others === '' || others.endsWith('\n') ? '' : '\n'
  return `${others}${gap}${names.map(({ name, address }) => `${address} ${name} # ${interfaceName}\n`).join('')}`
}

/** cloud-init, Puppet and others change the spacing. */
function isOf(interfaceName: string, line: string): boolean {
  const [entry = '', ...comment] = line.split('#')
  return comment.join('#').trim() === interfaceName && entry.trimEnd().endsWith('.muster')
}

/** Then the next poll has to do. */
const TRIES_MAX = 5

/** Another program wrote the file since we read it, as cloud-init does at boot. */
class ChangedError extends Error {
  constructor(path: string) {
    super(`another program keeps writing ${path}`)
  }
}

/** Never overwrites a concurrent change. @returns whether anything differed */
export async function writeHostNames(
  path: string,
  interfaceName: string,
  names: readonly MeshName[],
): Promise<boolean> {
  for (let tries = 1; ; tries++) {
    try {
      return await tryToKeep(path, interfaceName, names)
    } catch (error) {
      // ENOENT: another muster took our temporary file, as in containers that share /etc.
      const isChanged = error instanceof ChangedError || ['EEXIST', 'ENOENT'].includes(errorCode(error) ?? '')
      if (!isChanged || tries === TRIES_MAX) throw error
    }
  }
}

async function tryToKeep(path: string, interfaceName: string, names: readonly MeshName[]): Promise<boolean> {
  const before = await fileFingerprint(path)
  const text = await readText(path)
  const wanted = withNames(text ?? '', interfaceName, names)
  if (wanted === (text ?? '')) return false
  if (text === null) {
    // Fails on a dangling symbolic link.
    await writeFile(path, wanted, { flag: 'wx', mode: 0o644 })
    return true
  }
  // Write the target of a symbolic link, and keep the link.
  const target = await realpath(path)
  const insist = async (): Promise<void> => {
    if ((await fileFingerprint(path)) !== before) throw new ChangedError(path)
  }
  try {
    await replaceWhole(target, `.hosts.${interfaceName}`, wanted, insist)
  } catch (error) {
    // In a container the file is a mount, which cannot be replaced.
    if (!['EBUSY', 'EROFS'].includes(errorCode(error) ?? '')) throw error
    await insist()
    await overwrite(target, wanted)
  }
  return true
}

/** Changes with every write; empty where there is no file. */
export const fileFingerprint = (path: string): Promise<string> =>
  stat(path).then(
    ({ ino, size, mtimeMs, ctimeMs }) => [ino, size, mtimeMs, ctimeMs].join(),
    () => '',
  )

/** One character per byte preserves any encoding. */
const ENCODING = 'latin1'

const readText = (path: string): Promise<string | null> =>
  readFile(path, ENCODING).catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return null
    throw error
  })

/** Atomic, even in a power cut. @param insist throws if the file has changed since it was read */
async function replaceWhole(
  path: string,
  name: string,
  text: string,
  insist: () => Promise<void>,
): Promise<void> {
  const beside = join(dirname(path), name)
  try {
    // A copy keeps owner, mode and SELinux label. Without `cp` the file gets the defaults.
    await execa('cp', ['-a', path, beside], { reject: false, stdio: 'ignore' })
    const file = await open(beside, 'w', 0o644)
    try {
      await file.writeFile(text, ENCODING)
      await file.sync()
    } finally {
      await file.close()
    }
    await insist()
    await rename(beside, path)
  } catch (error) {
    await rm(beside, { force: true }).catch(() => undefined)
    throw error
  }
  await syncDirectory(dirname(path))
}

/** muster's lines come last, so all others are rewritten unchanged, and are never missing. */
async function overwrite(path: string, text: string): Promise<void> {
  const file = await open(path, 'r+')
  try {
    const bytes = Buffer.from(text, ENCODING)
    await file.write(bytes, 0, bytes.length, 0)
    await file.truncate(bytes.length)
  } finally {
    await file.close()
  }
}
