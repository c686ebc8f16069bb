/**
 * What the tarball carries for systems that lack it. Kairos' images and Alpine have musl and busybox. They
 * have no loader for Node, no WireGuard tools, an `ip` without JSON, a `tar` without extended attributes, and
 * perhaps no `flock`, `arping` or `sfdisk`. So glibc and these programs come from the machine that builds:
 *
 *     lib/muster/carried/
 *       choose        read by the launcher: which Node, and whose tools come first
 *       node          Node by the loader beside it
 *       tools/        ip, wg, tar and their like: last in PATH, and first where the system's own can do less
 *       lib/, real/   the loader and its libraries, the programs themselves
 */
import {
  appendFileSync,
  chmodSync,
  copyFileSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { execaSync } from 'execa'

const HOME = 'lib/muster/carried'
const TOOLS = [
  ...['ip', 'ss', 'arping', 'wg', 'wireguard-go', 'tar', 'flock', 'fsfreeze'],
  ...['mke2fs', 'tune2fs', 'e2fsck', 'debugfs', 'resize2fs', 'sfdisk', 'partx'],
]
const MUSL: Readonly<Record<string, string>> = { x64: 'x86_64', arm64: 'aarch64' }

/**
 * Node is tried out, because a glibc may be there and too old, or without the library of C++. On a system with
 * musl another one's loader is made for some program of its own.
 */
const CHOOSE = `# Read by bin/muster.
lacks=no
if [ -e /lib/ld-musl-${MUSL[process.arch]}.so.1 ] || ! "$node" --version >/dev/null 2>&1; then
  node=$home/carried/node
  lacks=yes
fi
for tool in ip tar; do
  # busybox has tools of these names, which can do less.
  case $(command -p readlink -f -- "$(command -v $tool)" 2>/dev/null) in *box) lacks=yes ;; esac
done
if [ $lacks = yes ]; then PATH=$home/carried/tools:$PATH; else PATH=$PATH:$home/carried/tools; fi
export PATH
`

/** Starts a program by the carried loader. @param program below carried/ @param up from script to carried/ */
const byLoader = (program: string, up: string): string => `#!/bin/sh
self=$(command -p readlink -f -- "$0")
home=\${self%${up}}
exec "$home/lib/loader" --library-path "$home/lib" "$home/${program}" "$@"
`

const LINE = `\n\n${'='.repeat(80)}\n\n`

/**
 * @param directory of the tarball's files, with Node in lib/muster/node
 * @param licences the tarball's file with those of all others, to which more are added
 * @returns the files that were added; none where this machine lacks one of the programs
 */
export function carry(directory: string, licences: string): string[] {
  const found = TOOLS.map((tool) => execaSync('sh', ['-c', `command -v ${tool}`], { reject: false }).stdout)
  const missing = TOOLS.filter((_, i) => found[i] === '')
  if (missing.length > 0) {
    process.stderr.write(`build: the tarball is for systems with glibc only: no ${missing.join(', ')} here\n`)
    return []
  }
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
    const { exitCode, stdout } = execaSync('ldd', [program], { reject: false })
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
  for (const [i, tool] of TOOLS.entries()) {
    const program = found[i] ?? ''
    // Some distributions link wireguard-go statically: it needs no loader, and the loader does not take it.
    if (isStatic.has(program)) {
      copyFileSync(program, place(`${HOME}/tools/${tool}`, 0o755))
      continue
    }
    copyFileSync(program, place(`${HOME}/real/${tool}`, 0o755))
    write(byLoader(`real/${tool}`, '/tools/*'), `${HOME}/tools/${tool}`, 0o755)
  }
  write(byLoader('../node', '/node'), `${HOME}/node`, 0o755)
  write(CHOOSE, `${HOME}/choose`, 0o644)
  appendFileSync(licences, `${LINE}${licencesOf([loader, ...libraries, ...found])}`)
  return files
}

/** Licences of these files' Debian packages, with the versions by which `apt-get source` finds them. */
function licencesOf(files: readonly string[]): string {
  // dpkg knows some files by their paths from before Debian's usr-merge.
  const paths = files.map((file) => [realpathSync(file), realpathSync(file).replace(/^\/usr/, ''), file])
  // It reads the lists of all packages each time: one call for all files saves most of the build's time.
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
  const texts = [...packages].sort().map((name) => {
    const format = `\${source:Package}=\${source:Version}`
    const { stdout: version } = execaSync('dpkg-query', ['-W', '-f', format, name])
    const text = readFileSync(`/usr/share/doc/${name}/copyright`, 'utf8')
    return `${name}\nsource: apt-get source ${version}\n\n${text}`
  })
  // Debian's files name the usual licences by their paths, and other systems do not have these.
  const usual = new Set(texts.join('').match(/\/usr\/share\/common-licenses\/[\w.-]*\w/g))
  return [...texts, ...[...usual].sort().map((path) => `${path}\n\n${readFileSync(path, 'utf8')}`)].join(LINE)
}
