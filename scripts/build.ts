/**
 * `npm run build` creates the bundle and two packages that include Node: a tarball to unpack below a prefix such as
 * /usr/local, and, if dpkg-deb is installed, a Debian package with the prefix /usr (debian.ts).
 *
 *     bin/muster            the launcher, next to agent-provider-muster for kairos-agent
 *     lib/muster/           the bundles and the pinned Node
 *     lib/muster/carried/   glibc and tools for systems that lack them, only in the tarball (carried.ts)
 *     lib/systemd/          the units and their preset, which systemd finds below either prefix
 *     share/muster/         the OpenRC service, and the scripts that build an OS image
 *     share/man/man1/       a man page for each command; shell completions are also below share (manual.ts)
 *     share/doc/muster/     the README, the manual, example configurations and licences
 *
 * The tarball gets the tools if this computer has them. `--tools` requires them, and `--no-tools` leaves them out.
 * The tarball's software bill of materials is written beside it, as muster-*.cdx.json.
 */
import { chmodSync, copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { parseArgs } from 'node:util'
import { execaSync } from 'execa'
import packageJson from '../package.json' with { type: 'json' }
import { LICENCES_PATH, packageFiles } from '../src/tools/system/package-files.ts'
import { BUNDLE, bundle, ROOT, replaceFile } from './bundle.ts'
import { carry, whyNoTools } from './carried.ts'
import { debianPackage } from './debian.ts'
import { nodeLicence } from './licences.ts'
import { manualFiles } from './manual.ts'
import { sbomOf } from './sbom.ts'

const name = `muster-${packageJson.version}-${process.platform}-${process.arch}`

// The packages' directories must not get the builder's umask, and dpkg-deb rejects a strict one.
process.umask(0o022)

const { tools } = parseArgs({ options: { tools: { type: 'boolean' } }, allowNegative: true }).values
const obstacle = tools === false ? null : whyNoTools()
if (obstacle !== null) {
  process.stderr.write(`build: ${obstacle}\n`)
  if (tools === true) process.exit(1)
  process.stderr.write('build: continuing without them, which does not affect the Debian package.\n')
}
const hasTools = tools !== false && obstacle === null

const npmDirectories = await bundle()
const work = mkdtempSync(join(tmpdir(), 'muster-build-'))
try {
  const made = [BUNDLE, tarball(join(work, name)), debianPackage(join(work, 'debian'), assemble)]
  process.stdout.write(`${made.filter((file) => file !== null).join('\n')}\n`)
} finally {
  rmSync(work, { recursive: true })
}

function tarball(directory: string): string {
  const files = assemble(directory, '/usr/local')
  const carried = hasTools ? carry(directory, join(directory, LICENCES_PATH)) : { files: [], packages: [] }
  files.push(...carried.files)
  const sbom = sbomOf({ version: packageJson.version, npmDirectories, debianPackages: carried.packages })
  replaceFile(join(ROOT, `dist/${name}.cdx.json`), (file) => writeFileSync(file, sbom))

  // List only muster's own directories, because an entry would change the owner and mode of /usr/local/bin when unpacked.
  // Without an entry, a directory gets the umask of the user who unpacks it.
  const ownDirectories = new Set(
    files.flatMap(parentsOf).filter((path) => path.split('/').includes('muster')),
  )
  const paths = [...ownDirectories, ...files].map((path) => `${name}/${path}`)
  const options = ['--owner=root:0', '--group=root:0', '--no-recursion']
  const made = join(ROOT, `dist/${name}.tar.gz`)
  replaceFile(made, (file) =>
    execaSync('tar', ['-czf', file, ...options, '-C', dirname(directory), ...paths]),
  )
  return made
}

/** Returns the directories that lead to a relative path, outermost first. */
function parentsOf(path: string): string[] {
  const parent = dirname(path)
  return parent === '.' ? [] : [...parentsOf(parent), parent]
}

/**
 * @param prefix where `directory` will be on the machine
 * @returns the files below `directory`, in order
 */
function assemble(directory: string, prefix: string): string[] {
  const files: string[] = []
  const place = (path: string, mode: number): string => {
    files.push(path)
    const file = join(directory, path)
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(file, '')
    chmodSync(file, mode)
    return file
  }
  const write = (text: string | Uint8Array, to: string, mode = 0o644): void =>
    writeFileSync(place(to, mode), text)

  for (const { path, bytes, mode } of packageFiles(ROOT)) write(bytes, path, mode)
  copyFileSync(process.execPath, place('lib/muster/node', 0o755))
  for (const { path, bytes } of manualFiles(prefix)) write(bytes, path)
  write(nodeLicence(ROOT, process.versions.node), 'share/doc/muster/NODE-LICENCE.txt')
  return files
}
