/**
 * Adds glibc and system tools from the build computer to the tarball. Kairos images and Alpine have musl and BusyBox:
 * they cannot load Node, their `ip` prints no JSON, their `tar` drops extended attributes, and other tools are missing.
 *
 *     lib/muster/carried/
 *       choose        sourced by the launcher; selects Node and sets PATH
 *       node          starts Node with the bundled loader
 *       tools/        last on PATH, or first on systems with musl or BusyBox
 *       lib/, real/   the loader with its libraries, and the programs
 */
import {
  appendFileSync,
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { execaSync } from 'execa'

const HOME = 'lib/muster/carried'
/** The bundled programs, by Debian package. */
const TOOLS: Readonly<Record<string, readonly string[]>> = {
  e2fsprogs: ['mke2fs', 'tune2fs', 'e2fsck', 'debugfs', 'resize2fs'],
  fdisk: ['sfdisk'],
  iproute2: ['ip', 'ss'],
  'iputils-arping': ['arping'],
  restic: ['restic'],
  rsync: ['rsync'],
  tar: ['tar'],
  'util-linux': ['flock', 'fsfreeze', 'ionice', 'partx', 'setpriv'],
  'wireguard-go': ['wireguard-go'],
  'wireguard-tools': ['wg'],
}
/** PATH is not used: an ordinary user's PATH lacks sbin, and only packaged programs have a known licence. */
const SYSTEM_DIRECTORIES = ['/usr/bin', '/usr/sbin', '/bin', '/sbin']
const MACHINE = process.arch === 'x64' ? 'x86_64' : 'aarch64'
/** Debian's libraries come first, because a compiler that was installed by hand can put its own ahead of them. */
const LIBRARY_PATH = `/usr/lib/${MACHINE}-linux-gnu:/lib/${MACHINE}-linux-gnu`

/**
 * Probes Node, because glibc may be too old, libstdc++ or libatomic may be missing, or the loader may belong to another
 * program on musl.
 */
const CHOOSE = `# Read by bin/muster.
lacks=no
if [ -e /lib/ld-musl-${MACHINE}.so.1 ] || ! "$node" --version >/dev/null 2>&1; then
  node=$home/carried/node
  lacks=yes
fi
for tool in ip tar; do
  # BusyBox's versions of these tools lack options that muster needs.
  case $(command -p readlink -f -- "$(command -v $tool)" 2>/dev/null) in *box) lacks=yes ;; esac
done
if [ $lacks = yes ]; then PATH=$home/carried/tools:$PATH; else PATH=$PATH:$home/carried/tools; fi
export PATH
`

/** Starts a program through the bundled loader. `program` is relative to carried/, and `up` leads there from the script. */
const byLoader = (program: string, up: string): string => `#!/bin/sh
self=$(command -p readlink -f -- "$0")
home=\${self%${up}}
exec "$home/lib/loader" --library-path "$home/lib" "$home/${program}" "$@"
`

const LINE = `\n\n${'='.repeat(80)}\n\n`

const locate = (tool: string, directories: readonly string[]): string | undefined =>
  directories.map((directory) => join(directory, tool)).find((path) => existsSync(path))

/** Returns why this computer cannot supply the tools, with the fix, or null if it can. */
export function whyNoTools(directories: readonly string[] = SYSTEM_DIRECTORIES): string | null {
  const isMissing = (tool: string): boolean => locate(tool, directories) === undefined
  if (isMissing('dpkg-query'))
    return 'to run on Kairos or Alpine, the tarball needs programs from Debian packages. Build it on Debian or Ubuntu.'
  const missing = Object.entries(TOOLS).flatMap(([name, tools]) => (tools.some(isMissing) ? name : []))
  if (missing.length === 0) return null
  return `to run on Kairos or Alpine, the tarball needs programs that this computer lacks. Run: sudo apt install ${missing.join(' ')}`
}

export interface DebianPackage {
  readonly name: string
  readonly version: string
  /** The name and version by which `apt-get source` finds the package. */
  readonly source: string
  readonly sourceVersion: string
}

/**
 * Adds the tools, and returns the added files with their packages. Call {@link whyNoTools} first.
 * @param directory the tarball's files, with Node in lib/muster/node
 * @param licences the tarball's file of third-party licences, which is extended
 */
export function carry(directory: string, licences: string): { files: string[]; packages: DebianPackage[] } {
  const found = Object.values(TOOLS)
    .flat()
    .map((tool) => locate(tool, SYSTEM_DIRECTORIES) ?? tool)
  const files: string[] = []
  const place = (path: string, mode: number): string => {
    files.push(path)
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), '')
    chmodSync(join(directory, path), mode)
    return join(directory, path)
  }
  const write = (text: string, to: string, mode: number): void => writeFileSync(place(to, mode), text)

  const libraries = new Set<string>()
  let loader = ''
  const isStatic = new Set<string>()
  for (const program of [process.execPath, ...found]) {
    const { exitCode, stdout } = execaSync('ldd', [program], {
      reject: false,
      env: { LD_LIBRARY_PATH: LIBRARY_PATH },
    })
    if (exitCode !== 0) isStatic.add(program)
    for (const line of stdout.split('\n')) {
      const [, library] = / => (\/\S+) \(/.exec(line) ?? []
      if (library !== undefined) libraries.add(library)
      loader = /^\s*(\/\S+) \(/.exec(line)?.[1] ?? loader
    }
  }
  copyFileSync(loader, place(`${HOME}/lib/loader`, 0o755))
  for (const library of [...libraries].sort())
    copyFileSync(library, place(`${HOME}/lib/${basename(library)}`, 0o644))
  for (const program of found) {
    const tool = basename(program)
    // Some distributions link wireguard-go statically: it needs no loader, and the loader rejects it.
    if (isStatic.has(program)) {
      copyFileSync(program, place(`${HOME}/tools/${tool}`, 0o755))
      continue
    }
    copyFileSync(program, place(`${HOME}/real/${tool}`, 0o755))
    write(byLoader(`real/${tool}`, '/tools/*'), `${HOME}/tools/${tool}`, 0o755)
  }
  write(byLoader('../node', '/node'), `${HOME}/node`, 0o755)
  write(CHOOSE, `${HOME}/choose`, 0o644)
  const packages = packagesOf([loader, ...libraries, ...found])
  appendFileSync(licences, `${LINE}${licencesOf(packages)}`)
  return { files, packages }
}

function packagesOf(files: readonly string[]): DebianPackage[] {
  // dpkg knows some files by their paths from before Debian's usr-merge.
  const paths = files.map((file) => [realpathSync(file), realpathSync(file).replace(/^\/usr/, ''), file])
  // dpkg reads all package lists on each call, so one call for all files saves most of the build time.
  const { stdout: owned } = execaSync('dpkg', ['-S', ...new Set(paths.flat())], { reject: false })
  const owners = new Map(
    [...owned.matchAll(/^([^:,\s]+)(?:[:,].*)?: (\/.*)$/gm)].map(([, name = '', path = '']) => [path, name]),
  )
  const packages = new Set<string>()
  for (const names of paths) {
    const owner = names.map((path) => owners.get(path)).find((name) => name !== undefined)
    if (owner === undefined)
      throw new Error(`no Debian package has ${names[0]}, so that its licence is not known`)
    packages.add(owner)
  }
  return [...packages].sort().map((name) => {
    const format = `\${Version} \${source:Package} \${source:Version}\n`
    const { stdout } = execaSync('dpkg-query', ['-W', '-f', format, name])
    const [version = '', source = '', sourceVersion = ''] = stdout.split(/\s/)
    return { name, version, source, sourceVersion }
  })
}

function licencesOf(packages: readonly DebianPackage[]): string {
  const texts = packages.map(({ name, source, sourceVersion }) => {
    const text = readFileSync(`/usr/share/doc/${name}/copyright`, 'utf8')
    return `${name}\nsource: apt-get source ${source}=${sourceVersion}\n\n${text}`
  })
  // Debian's files name the usual licences by their paths, and other systems do not have these.
  const usual = new Set(texts.join('').match(/\/usr\/share\/common-licenses\/[\w.-]*\w/g))
  return [...texts, ...[...usual].sort().map((path) => `${path}\n\n${readFileSync(path, 'utf8')}`)].join(LINE)
}
