/** Copies the running muster into a new OS image, from a system package, the npm package or a checkout. */
import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { chmod, copyFile, mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import { DiskError } from '../disk-images/errors.ts'
import { INSTALLED_FILE_PATTERNS, installationPrefix } from './installed-files.ts'
import { type PackageFile, packageFiles } from './package-files.ts'

/**
 * The parts of a muster installation that are not copied into an OS image: the bundled glibc and tools in `carried`,
 * which Debian provides, and Node.js, which is added separately.
 */
const EXCLUDED_PATHS = ['lib/muster/carried', 'lib/muster/carried/**', 'lib/muster/node']

/**
 * Copies the running muster installation into a new OS image.
 * @param entryScript the running muster entry script
 * @param prefix the directory that becomes /usr in the image
 */
export async function installMuster(entryScript: string, prefix: string, signal: AbortSignal): Promise<void> {
  const installedPrefix = installationPrefix(entryScript)
  const files =
    installedPrefix === null
      ? await projectFiles(dirname(dirname(entryScript)), signal)
      : installedFiles(installedPrefix)

  for (const { path, bytes, mode } of files) {
    await mkdir(dirname(join(prefix, path)), { recursive: true })
    await writeFile(join(prefix, path), bytes)
    await chmod(join(prefix, path), mode)
  }
}

export async function installBinary(from: string, to: string): Promise<void> {
  await mkdir(dirname(to), { recursive: true })
  await copyFile(from, to)
  await chmod(to, 0o755)
}

function installedFiles(prefix: string): PackageFile[] {
  return globSync(INSTALLED_FILE_PATTERNS, { cwd: prefix, exclude: EXCLUDED_PATHS }).flatMap((path) => {
    const stats = statSync(join(prefix, path))
    if (!stats.isFile()) return []
    return [{ path, bytes: readFileSync(join(prefix, path)), mode: stats.mode & 0o100 ? 0o755 : 0o644 }]
  })
}

/** Lists the package files of a checkout or of the npm package. A checkout is bundled first. */
async function projectFiles(root: string, signal: AbortSignal): Promise<PackageFile[]> {
  if (!existsSync(join(root, 'config/debian/install.sh'))) {
    throw new DiskError(
      'MUSTER_E_DISK_TOOLS',
      `this installation of muster is missing the image build scripts: there is no config/debian in ${root}`,
      'install muster from its Debian package or tarball, and run the command again',
    )
  }

  const bundleScript = join(root, 'scripts/bundle.ts')
  if (existsSync(bundleScript)) {
    // Build as the owner of dist (or the checkout), so that the user is not left with files owned by root.
    const { uid, gid } = statSync(join(root, 'dist'), { throwIfNoEntry: false }) ?? statSync(root)
    const { ok, stderr } = await runProgram(process.execPath, [bundleScript], {
      user: { uid, gid },
      cwd: root,
      signal,
    })
    if (!ok) {
      throw new DiskError(
        'MUSTER_E_DISK_TOOLS',
        `muster’s source checkout in ${root} cannot be built: ${stderr.slice(-500)}`,
        'run `npm run bundle` in the checkout to see the full error',
      )
    }
  }

  return packageFiles(root)
}
