/** Makes a minimal Debian with mmdebstrap, and runs config/debian/install.sh in it. */

import { textLines } from '../../host/base/files/text-lines.ts'
import { goOutboundVariables } from '../../host/base/outbound/proxies.ts'
import { streamProgram } from '../../host/base/run-program.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { DebianArchitecture } from './architectures.ts'
import { BuildLog, type BuildProgress } from './build-log.ts'

export const DEBIAN_SUITE = 'trixie'
export const DEBIAN_KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg'

/** Excludes documentation and translations from the image, but keeps the licences. */
const DPKG_OPTIONS = [
  ...['doc', 'info', 'man', 'locale'].map((folder) => `path-exclude=/usr/share/${folder}/*`),
  'path-include=/usr/share/doc/*/copyright',
  'force-unsafe-io',
]

/**
 * The shell commands that mmdebstrap runs to customise the new system, whose root directory is `$1`. Other values are
 * passed in environment variables to avoid quoting.
 */
const CUSTOMIZE_HOOKS = [
  'tar -C "$ADDED" --owner=0 --group=0 --mode=go=u-w -c . | tar -C "$1" --no-overwrite-dir -x',
  'if [ -n "$OWN" ]; then cp -RH --preserve=mode "$OWN" "$1/tmp/files"; fi',
  'env -u APT_CONFIG -u TMPDIR chroot "$1" sh /usr/share/muster/debian/install.sh $PACKAGES',
  'chroot "$1" muster --version',
  // Remove the files copied from the build host.
  'cd "$1" && rm -rf etc/hostname etc/resolv.conf tmp/files run/*',
  // A derived container image installs packages from the same mirror, but must not get its password.
  `sed -i -E 's|://[^/ ]*@|://|' "$1/etc/apt/sources.list"`,
]

export interface DebianOptions extends BuildProgress {
  readonly arch: DebianArchitecture
  readonly mirror: string
  readonly packages: readonly string[]
  readonly isVirtual: boolean
  /** A directory tree with muster and k3s, which is copied into the new root file system before install.sh runs. */
  readonly overlayDirectory: string
  /** A directory with the user's files, which is copied into the image after the setup steps. */
  readonly files: string | null
  readonly proxies: Readonly<Record<string, string | undefined>>
  readonly signal: AbortSignal
}

export async function makeDebian(root: string, options: DebianOptions): Promise<void> {
  const { arch, mirror, signal } = options
  const aptSource = (url: string, suite: string): string => `deb ${url} ${suite} main non-free-firmware`
  const mmdebstrap = [
    'mmdebstrap',
    '--verbose',
    '--mode=root',
    '--format=directory',
    '--variant=apt',
    `--architectures=${arch}`,
    `--keyring=${DEBIAN_KEYRING}`,
    // Skip mmdebstrap's check for QEMU, which needs an extra program. build.ts has already checked for QEMU.
    '--skip=check/qemu',
    // Install Debian's keyring in the new system, plus CA certificates for an HTTPS mirror, so that apt works there.
    `--include=debian-archive-keyring${mirror.startsWith('https:') ? ',ca-certificates' : ''}`,
    '--aptopt=Acquire::Retries "3"',
    // Make `apt update` fail if any repository is unreachable. Otherwise the image could lack security updates.
    '--aptopt=APT::Update::Error-Mode "any"',
    ...DPKG_OPTIONS.map((option) => `--dpkgopt=${option}`),
    ...CUSTOMIZE_HOOKS.map((hook) => `--customize-hook=${hook}`),
    DEBIAN_SUITE,
    root,
    aptSource(mirror, DEBIAN_SUITE),
    aptSource(mirror, `${DEBIAN_SUITE}-updates`),
    aptSource(`${mirror}-security`, `${DEBIAN_SUITE}-security`),
  ]

  // Run mmdebstrap in new namespaces, so that its mounts and processes vanish when it exits, and so that the build
  // host's name does not end up in the image.
  const unshareFlags = ['--mount', '--uts', '--pid', '--fork', '--kill-child', '--mount-proc']
  const hostnameWrapper = [
    'sh',
    '-c',
    'echo localhost >/proc/sys/kernel/hostname; umask 022; exec "$@"',
    'sh',
  ]
  const build = streamProgram('unshare', [...unshareFlags, ...hostnameWrapper, ...mmdebstrap], {
    env: buildEnvironment(options),
    isEnvWhole: true,
    mergesStderr: true,
    signal,
    killSignal: 'SIGKILL',
  })

  const log = new BuildLog(options)
  for await (const line of textLines(build.output)) log.addLine(line.replace(/\r$/, ''))

  const { ok } = await build.ended
  signal.throwIfAborted()
  if (!ok) throw new DiskError('MUSTER_E_DISK_BUILD', ...log.describeFailure())
}

function buildEnvironment({
  proxies,
  packages,
  isVirtual,
  overlayDirectory,
  files,
}: DebianOptions): Record<string, string> {
  // apt reads only lower-case proxy variables and, like Go, ignores ALL_PROXY.
  const aptProxies = Object.entries({ ...goOutboundVariables(proxies), ...proxies }).flatMap(
    ([name, value = '']) => (/_proxy$/i.test(name) ? [[name.toLowerCase(), value]] : []),
  )
  return {
    ...Object.fromEntries(aptProxies),
    PATH: `/usr/sbin:/usr/bin:/sbin:/bin:${process.env.PATH ?? ''}`,
    LC_ALL: 'C.UTF-8',
    // For cross-builds, emulate an ARM CPU without pointer authentication. QEMU's default CPU has that feature, and
    // emulating it makes Debian 13's programs several times slower.
    ...(process.arch !== 'arm64' && { QEMU_CPU: 'cortex-a72' }),
    ADDED: overlayDirectory,
    OWN: files ?? '',
    FILES: files === null ? '' : '/tmp/files',
    PACKAGES: packages.join(' '),
    VIRTUAL: isVirtual ? 'yes' : 'no',
  }
}
