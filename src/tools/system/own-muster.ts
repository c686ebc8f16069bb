/** Gathers the muster that runs here for a new system, whether it is a package's, npm's or a checkout's. */

import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { chmod, copyFile, mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { DiskError } from '../disk-images/errors.ts'
import { INSTALLED, prefixOf } from './installed-files.ts'
import { type PackageFile, packageFiles } from './package-files.ts'

/** The new system has glibc and the tools, and gets the Node of its own architecture. */
const LEFT_OUT = ['lib/muster/carried', 'lib/muster/carried/**', 'lib/muster/node']

/** @param program the file that Node was started with @param prefix becomes /usr */
export async function placeMuster(program: string, prefix: string, signal: AbortSignal): Promise<void> {
  const installed = prefixOf(program)
  const files = installed === null ? await ofProject(dirname(dirname(program)), signal) : ofPackage(installed)
  for (const { path, bytes, mode } of files) {
    await mkdir(dirname(join(prefix, path)), { recursive: true })
    await writeFile(join(prefix, path), bytes)
    await chmod(join(prefix, path), mode)
  }
}

export async function placeProgram(from: string, to: string): Promise<void> {
  await mkdir(dirname(to), { recursive: true })
  await copyFile(from, to)
  await chmod(to, 0o755)
}

function ofPackage(prefix: string): PackageFile[] {
  return globSync(INSTALLED, { cwd: prefix, exclude: LEFT_OUT }).flatMap((path) => {
    const found = statSync(join(prefix, path))
    if (!found.isFile()) return []
    return [{ path, bytes: readFileSync(join(prefix, path)), mode: found.mode & 0o100 ? 0o755 : 0o644 }]
  })
}

async function ofProject(root: string, signal: AbortSignal): Promise<PackageFile[]> {
  if (!existsSync(join(root, 'config/debian/install.sh')))
    throw new DiskError(
      'MUSTER_E_DISK_TOOLS',
      `this muster came without the steps that make a system: there is no config/debian in ${root}`,
      'install its Debian package or its tarball, and use that',
    )
  const script = join(root, 'scripts/bundle.ts')
  if (existsSync(script)) {
    // Not as root, whose files a person could not replace. But after `sudo npm ci` only root can write into dist.
    const { uid, gid } = statSync(join(root, 'dist'), { throwIfNoEntry: false }) ?? statSync(root)
    const options = { uid, gid, cwd: root, cancelSignal: signal, reject: false }
    const { failed, stderr } = await execa(process.execPath, [script], options)
    if (failed)
      throw new DiskError(
        'MUSTER_E_DISK_TOOLS',
        `the checkout in ${root} cannot be built: ${stderr.slice(-500)}`,
        'run `npm run bundle` there',
      )
  }
  return packageFiles(root)
}
