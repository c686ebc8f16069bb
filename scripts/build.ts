/**
 * `npm run build`: the bundle, and two packages of it that need neither Node nor npm on the machine. A tarball, which
 * unpacks below a prefix such as /usr/local, and where dpkg-deb is, a Debian package (debian.ts), whose prefix is /usr:
 *
 *     bin/muster            what people start; beside it agent-provider-muster for kairos-agent
 *     lib/muster/           the bundles and the Node that they were tested with
 *     lib/muster/carried/   in the tarball: what systems with another C library, or few tools, lack (carried.ts)
 *     lib/systemd/system/   the unit, where systemd looks below either prefix
 *     share/muster/         the OpenRC service, and the steps that make a system of Debian (config/debian)
 *     share/man/man1/       a page for each verb; beside it what shells need to complete command lines (manual.ts)
 *     share/doc/muster/     README and docs, example configurations in config, licences
 */
import {
  chmodSync,
  copyFileSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { execaSync } from 'execa'
import packageJson from '../package.json' with { type: 'json' }
import { BUNDLE, BUNDLES, bundle, LICENCES, ROOT, replaceFile } from './bundle.ts'
import { carry } from './carried.ts'
import { debianPackage } from './debian.ts'
import { nodeLicence } from './licences.ts'
import { manualFiles } from './manual.ts'
import { NODE_OPTIONS } from './node-options.ts'

const LAUNCHER = `#!/bin/sh
# Starts muster with the Node beside it, wherever this was unpacked and whatever links here.
self=$(command -p readlink -f -- "$0")
home=\${self%/bin/muster}/lib/muster
node=$home/node
# For a system with another C library, or without the tools that muster calls, the tarball brings them (carried.ts).
[ ! -e "$home/carried/choose" ] || . "$home/carried/choose"
exec "$node" ${NODE_OPTIONS} "$home/muster.mjs" "$@"
`

const KAIROS_PROVIDER = `#!/bin/sh
# What kairos-agent calls with an event, where it finds this in $PATH.
self=$(command -p readlink -f -- "$0")
export MUSTER_LAUNCHER="\${self%/agent-provider-muster}/muster"
exec "$MUSTER_LAUNCHER" kairos-provider "$@"
`

/** Beside the program; docs/protocol.md is about the sources, and stays with them. */
const PAGES = [
  'README.md',
  'LICENSE',
  'docs/*.md',
  'config/{,examples/,kubernetes/,prometheus/}*.{yaml,cfg,json}',
  'config/kairos/*',
  'config/debian/Dockerfile',
]

const SYSTEM = join(ROOT, 'config/debian')

const LICENCES_PLACE = `share/doc/muster/${basename(LICENCES)}`

const name = `muster-${packageJson.version}-${process.platform}-${process.arch}`

await bundle()
const work = mkdtempSync(join(tmpdir(), 'muster-build-'))
try {
  const made = [BUNDLE, tarball(join(work, name)), debianPackage(join(work, 'debian'), assemble)]
  process.stdout.write(`${made.filter((file) => file !== null).join('\n')}\n`)
} finally {
  rmSync(work, { recursive: true })
}

function tarball(directory: string): string {
  const files = [...assemble(directory, '/usr/local'), ...carry(directory, join(directory, LICENCES_PLACE))]
  // Only files: an entry for a directory would change owner and mode of /usr/local/bin and the like.
  const paths = files.map((file) => `${name}/${file}`)
  const owner = ['--owner=root:0', '--group=root:0']
  const made = join(ROOT, `dist/${name}.tar.gz`)
  replaceFile(made, (file) => execaSync('tar', ['-czf', file, ...owner, '-C', dirname(directory), ...paths]))
  return made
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
  const copy = (from: string, to: string, mode?: number): void =>
    write(readFileSync(join(ROOT, from)), to, mode)

  write(LAUNCHER, 'bin/muster', 0o755)
  write(KAIROS_PROVIDER, 'bin/agent-provider-muster', 0o755)
  for (const file of BUNDLES) copyFileSync(file, place(`lib/muster/${basename(file)}`, 0o644))
  copyFileSync(process.execPath, place('lib/muster/node', 0o755))
  copy('config/muster.service', 'lib/systemd/system/muster.service')
  copy('config/muster-rendezvous.service', 'lib/systemd/system/muster-rendezvous.service')
  copy('config/muster.initd', 'share/muster/muster.initd', 0o755)
  for (const file of globSync('**', { cwd: SYSTEM, exclude: ['Dockerfile'] }).sort()) {
    const found = statSync(join(SYSTEM, file))
    if (!found.isFile()) continue
    const mode = found.mode & 0o100 ? 0o755 : 0o644
    copy(`config/debian/${file}`, `share/muster/debian/${file}`, mode)
    // People's own Dockerfiles copy it from there.
    if (file.startsWith('initramfs-tools/')) copy(`config/debian/${file}`, `share/muster/${file}`, mode)
  }
  for (const { path, bytes } of manualFiles(prefix)) write(bytes, path)
  for (const file of globSync(PAGES, { cwd: ROOT, exclude: ['docs/protocol.md'] }).sort())
    copyFileSync(join(ROOT, file), place(`share/doc/muster/${file}`, 0o644))
  copyFileSync(LICENCES, place(LICENCES_PLACE, 0o644))
  write(nodeLicence(ROOT, process.versions.node), 'share/doc/muster/NODE-LICENCE.txt')
  return files
}
