/**
 * The Debian package: the tarball's files below /usr, and Debian's metadata. The scripts in the
 * folder debian say what happens when the package is installed, updated, removed and purged
 * (docs/installing.md).
 */
import { createHash } from 'node:crypto'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { gzipSync } from 'node:zlib'
import { execaSync } from 'execa'
import packageJson from '../package.json' with { type: 'json' }
import { ROOT, replaceFile } from './bundle.ts'
import { type Commit, commitOf, debianVersion } from './commit.ts'

/** Debian's names of the CPU architectures for which the pinned Node exists. */
const ARCHITECTURES: Readonly<Record<string, string>> = { x64: 'amd64', arm64: 'arm64' }

/** Node's libraries, the mesh tools, and the tool that creates the `muster` group. */
const DEPENDS = 'libatomic1, libc6 (>= 2.28), libgcc-s1, libstdc++6 (>= 9), iproute2, passwd, wireguard-tools'
/** arping announces the shared address, and restic and rsync copy volumes. The others build and install an image. */
const RECOMMENDS = [
  'iputils-arping, restic, rsync',
  'mmdebstrap, debian-archive-keyring, e2fsprogs, fdisk, mtools, grub-common',
  'dnsmasq-base, busybox | busybox-static, cpio, xz-utils',
].join(', ')
/**
 * For kernels without WireGuard, relayed paths, the kind etcd, and images for another architecture. Only suggested:
 * etcd's service starts at once, and the last two are large.
 */
const SUGGESTS = 'wireguard-go, etcd-server, etcd-client, qemu-user-static, npm'

/** The maintainer comes from the same environment variables that Debian's own tools use. */
const MAINTAINER = `${process.env.DEBFULLNAME || 'muster'} <${process.env.DEBEMAIL || 'root@localhost'}>`

/** The conffiles: dpkg asks before it replaces them, and keeps them until the package is purged. */
const CONFFILES = [
  { from: 'config/muster.default', to: 'etc/default/muster', mode: 0o644 },
  { from: 'usr/share/muster/muster.initd', to: 'etc/init.d/muster', mode: 0o755 },
] as const

const COPYRIGHT = `Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: muster
Comment: THIRD-PARTY-LICENCES.txt and NODE-LICENCE.txt beside this file have the terms of what the program contains.

Files: *
Copyright: the authors of muster
License: Apache-2.0
 On Debian systems the text of the licence is in /usr/share/common-licenses/Apache-2.0.
`

/**
 * @param directory where the package's files are assembled
 * @param assemble puts the program's files below a directory, which will be `prefix` on the machine
 * @returns the package's path, or null if this computer cannot build it
 */
export function debianPackage(
  directory: string,
  assemble: (directory: string, prefix: string) => string[],
): string | null {
  const architecture = ARCHITECTURES[process.arch]
  const { failed } = execaSync('dpkg-deb', ['--version'], { reject: false })
  if (failed || architecture === undefined) {
    process.stderr.write('muster: skipping the Debian package, which needs dpkg-deb on amd64 or arm64\n')
    return null
  }
  assemble(join(directory, 'usr'), '/usr')
  for (const { from, to, mode } of CONFFILES) {
    const target = join(directory, to)
    mkdirSync(dirname(target), { recursive: true })
    const built = join(directory, from)
    if (existsSync(built)) renameSync(built, target)
    else copyFileSync(join(ROOT, from), target)
    chmodSync(target, mode)
  }
  // The directory for the user's configuration.
  mkdirSync(join(directory, 'etc/muster'))
  writeFileSync(join(directory, 'usr/share/doc/muster/copyright'), COPYRIGHT)
  const commit = commitOf(ROOT)
  const version = debianVersion(packageJson.version, commit)
  writeFileSync(
    join(directory, 'usr/share/doc/muster/changelog.gz'),
    gzipSync(changelog(version, commit), { level: 9 }),
  )

  const kibibytes = Number(
    execaSync('du', ['--summarize', '--block-size=1K', directory]).stdout.split('\t')[0],
  )

  const control = join(directory, 'DEBIAN')
  mkdirSync(control)
  writeFileSync(join(control, 'control'), controlText(version, architecture, kibibytes))
  writeFileSync(join(control, 'md5sums'), checksums(directory))
  writeFileSync(join(control, 'conffiles'), CONFFILES.map(({ to }) => `/${to}\n`).join(''))
  for (const script of ['postinst', 'prerm', 'postrm']) {
    copyFileSync(join(ROOT, 'scripts/debian', script), join(control, script))
    chmodSync(join(control, script), 0o755)
  }
  const made = join(ROOT, `dist/muster_${packageJson.version}_${architecture}.deb`)
  // Compressing Node with xz takes a minute. gzip's default level takes twice as long, and saves only a megabyte.
  const options = ['--root-owner-group', '-Zgzip', '-z3', '--build']
  replaceFile(made, (file) => execaSync('dpkg-deb', [...options, directory, file]))
  // The tutorial installs `./dist/muster_*.deb`.
  for (const other of globSync(join(ROOT, `dist/muster_*_${architecture}.deb`)))
    if (other !== made) rmSync(other)
  return made
}

/** The checksums that `dpkg --verify` uses. */
const checksums = (directory: string): string =>
  globSync('usr/**', { cwd: directory, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort()
    .map(
      (file) =>
        `${createHash('md5').update(readFileSync(file)).digest('hex')}  ${relative(directory, file)}\n`,
    )
    .join('')

function changelog(version: string, commit: Commit | null): string {
  const time = commit?.time.replace(/(....)(..)(..)(..)(..)/, '$1-$2-$3T$4:$5:').concat('Z')
  const date = new Date(time ?? Date.now()).toUTCString().replace('GMT', '+0000')
  const source = commit === null ? 'the sources' : `commit ${commit.name}`
  return `muster (${version}) unstable; urgency=medium\n\n  * Built from ${source}.\n\n -- ${MAINTAINER}  ${date}\n`
}

const controlText = (version: string, architecture: string, kibibytes: number): string => `Package: muster
Version: ${version}
Architecture: ${architecture}
Maintainer: ${MAINTAINER}
Section: admin
Priority: optional
Installed-Size: ${kibibytes}
Depends: ${DEPENDS}
Recommends: ${RECOMMENDS}
Suggests: ${SUGGESTS}
Description: one Kubernetes cluster from identical machines
 ${packageJson.description}
 Every machine gets the same configuration with one network token; the machines
 find each other, build a WireGuard mesh, and form the cluster on it.
`
