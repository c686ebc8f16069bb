/**
 * Writes the machines' names into /etc/hosts. glibc, systemd-resolved, Go and musl all read that file, and the
 * resolution of other names is not affected.
 *
 * Each line ends with the name of the mesh interface, so muster finds its lines even if they were moved, and a reset
 * needs no configuration:
 *
 *     10.86.0.2 rack-2.shop-12.muster # muster0
 */
import { chmod, open, readFile, realpath, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import type { MeshName } from '../../core/mesh-spec.ts'
import { syncDirectory } from '../base/files/durable-file.ts'
import { nullIfMissing } from '../base/files/read.ts'
import { runProgram } from '../base/run-program.ts'

export const HOSTS_FILE = '/etc/hosts'

export function replaceHostEntries(text: string, interfaceName: string, names: readonly MeshName[]): string {
  const unmanagedText = text
    .split('\n')
    .filter((line) => !isManagedLine(interfaceName, line))
    .join('\n')
  if (names.length === 0) return unmanagedText

  const separator = unmanagedText === '' || unmanagedText.endsWith('\n') ? '' : '\n'
  return `${unmanagedText}${separator}${names.map(({ name, address }) => `${address} ${name} # ${interfaceName}\n`).join('')}`
}

/**
 * Whether muster wrote this hosts file line for the mesh interface. Ignores spacing, which cloud-init and Puppet
 * change.
 */
function isManagedLine(interfaceName: string, line: string): boolean {
  const [entry = '', ...comment] = line.split('#')
  return comment.join('#').trim() === interfaceName && entry.trimEnd().endsWith('.muster')
}

/** How often a write to the hosts file is attempted, per update, if other programs keep modifying the file. */
const WRITE_ATTEMPTS_MAX = 5

/** Every user's programs must be able to read the hosts file, whatever the daemon's umask is. */
const DEFAULT_MODE = 0o644

/** Another program wrote the hosts file since muster read it, as cloud-init does at boot. */
class ConcurrentWriteError extends Error {
  constructor(path: string) {
    super(`another program keeps writing ${path}`)
  }
}

/** Updates muster's lines in the hosts file without losing concurrent edits. Returns whether the file changed. */
export async function writeHostNames(
  path: string,
  interfaceName: string,
  names: readonly MeshName[],
): Promise<boolean> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await tryWrite(path, interfaceName, names)
    } catch (error) {
      // Retry if another process wrote /etc/hosts at the same time. ENOENT also indicates such a race: a second muster
      // daemon that shares /etc has renamed the temporary file, whose name both daemons use.
      const isConcurrentWrite =
        error instanceof ConcurrentWriteError || ['EEXIST', 'ENOENT'].includes(errorCode(error) ?? '')
      if (!isConcurrentWrite || attempt === WRITE_ATTEMPTS_MAX) throw error
    }
  }
}

async function tryWrite(path: string, interfaceName: string, names: readonly MeshName[]): Promise<boolean> {
  const fingerprint = await fileFingerprint(path)
  const text = await readText(path)
  const desiredText = replaceHostEntries(text ?? '', interfaceName, names)
  if (desiredText === (text ?? '')) return false

  if (text === null) {
    // Create the missing hosts file. With `wx`, the write fails if another program has just created the file, or if the
    // path is a dangling symbolic link.
    await writeFile(path, desiredText, { flag: 'wx', mode: DEFAULT_MODE })
    await chmod(path, DEFAULT_MODE)
    return true
  }

  // Write the target of a symbolic link, and keep the link.
  const target = await realpath(path)

  const assertUnchanged = async (): Promise<void> => {
    if ((await fileFingerprint(path)) !== fingerprint) throw new ConcurrentWriteError(path)
  }

  try {
    await replaceAtomically(target, `.hosts.${interfaceName}`, desiredText, assertUnchanged)
  } catch (error) {
    // In a container the hosts file is a bind mount and cannot be replaced, so overwrite it in place instead.
    if (!['EBUSY', 'EROFS'].includes(errorCode(error) ?? '')) throw error
    await assertUnchanged()
    await overwrite(target, desiredText).catch(async (writeError: unknown) => {
      // A full disk leaves a partial line, which muster would not recognise as its own. The old text still fits.
      await overwrite(target, text)
      throw writeError
    })
  }
  return true
}

/** Returns a string that changes whenever the file is written. It is empty if the file does not exist. */
export const fileFingerprint = (path: string): Promise<string> =>
  stat(path).then(
    ({ ino, size, mtimeMs, ctimeMs }) => [ino, size, mtimeMs, ctimeMs].join(),
    () => '',
  )

/** Latin-1 maps each byte to one character, so text in any encoding survives a read and write. */
const ENCODING = 'latin1'

const readText = (path: string): Promise<string | null> => nullIfMissing(readFile(path, ENCODING))

/** Replaces the file atomically and durably. `assertUnchanged` is called just before the rename. */
async function replaceAtomically(
  path: string,
  temporaryName: string,
  text: string,
  assertUnchanged: () => Promise<void>,
): Promise<void> {
  const temporaryPath = join(dirname(path), temporaryName)
  try {
    // Start from a copy to preserve the owner, mode and SELinux label. If `cp` fails, the new file gets the defaults.
    const copied = await runProgram('cp', ['-a', path, temporaryPath])
    await writeFile(temporaryPath, text, { encoding: ENCODING, mode: DEFAULT_MODE, flush: true })
    if (!copied.ok) await chmod(temporaryPath, DEFAULT_MODE)
    await assertUnchanged()
    await rename(temporaryPath, path)
  } catch (error) {
    await rm(temporaryPath, { force: true }).catch(() => undefined)
    throw error
  }
  await syncDirectory(dirname(path))
}

/** Overwrites the hosts file in place. It truncates only after writing, so that readers never see an empty file. */
async function overwrite(path: string, text: string): Promise<void> {
  await using file = await open(path, 'r+')
  const bytes = Buffer.from(text, ENCODING)
  await file.writeFile(bytes)
  await file.truncate(bytes.length)
}
