/** Lists the files that muster's packages take from a checkout or the npm package (see scripts/build.ts). */
import { globSync, readFileSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { NODE_OPTIONS } from './node-options.ts'

export interface PackageFile {
  /** The path relative to the installation prefix. */
  readonly path: string
  readonly bytes: Uint8Array | string
  readonly mode: number
}

const LAUNCHER = `#!/bin/sh
# Starts muster with its bundled Node.js, from any installation prefix and through any symlink.
self=$(command -p readlink -f -- "$0")
home=\${self%/bin/muster}/lib/muster
node=$home/node
# The tarball bundles a C library and the required tools, for systems that lack them.
[ ! -e "$home/carried/choose" ] || . "$home/carried/choose"
exec "$node" ${NODE_OPTIONS} "$home/muster.mjs" "$@"
`

const KAIROS_PROVIDER = `#!/bin/sh
# kairos-agent finds this plugin in $PATH, and calls it for each event.
self=$(command -p readlink -f -- "$0")
export MUSTER_LAUNCHER="\${self%/agent-provider-muster}/muster"
exec "$MUSTER_LAUNCHER" kairos-provider "$@"
`

const CLOUD_INIT_DROP_IN = '[Unit]\nWants=muster-user-data.service\n'

/** The documentation files to include in muster's packages, and the example files that they link to. */
const DOCUMENTATION_PATTERNS = [
  'README.md',
  'CHANGELOG.md',
  'SECURITY.md',
  'LICENSE',
  'docs/*.md',
  'docs/images/*',
  'config/{,examples/,kubernetes/,prometheus/}*.{yaml,cfg,json}',
  'config/examples/fleet/**/*.yaml',
  'config/kairos/*',
  'config/debian/{Dockerfile,packages/*.txt}',
]

export const LICENCES_PATH = 'share/doc/muster/THIRD-PARTY-LICENCES.txt'

/** Lists all package files except Node.js and the man pages. @param root the directory with config, docs and dist */
export function packageFiles(root: string): PackageFile[] {
  const copy = (from: string, path: string, mode = 0o644): PackageFile => ({
    path,
    bytes: readFileSync(join(root, from)),
    mode,
  })

  const findFiles = (patterns: string | string[], exclude: string[] = []): string[] =>
    globSync(patterns, { cwd: root, exclude })
      .filter((file) => statSync(join(root, file)).isFile())
      .sort()

  const debianFiles = findFiles('config/debian/**', ['config/debian/Dockerfile']).flatMap((file) => {
    const name = file.slice('config/debian/'.length)
    // A checkout made on Windows has no reliable file modes.
    const mode = readFileSync(join(root, file), 'utf8').startsWith('#!') ? 0o755 : 0o644
    // Install the initramfs files in share/muster as well as share/muster/debian, because users' existing Dockerfiles
    // copy them from share/muster.
    const targetPaths = name.startsWith('initramfs-tools/') ? [`debian/${name}`, name] : [`debian/${name}`]
    return targetPaths.map((target) => copy(file, `share/muster/${target}`, mode))
  })

  return [
    { path: 'bin/muster', bytes: LAUNCHER, mode: 0o755 },
    { path: 'bin/agent-provider-muster', bytes: KAIROS_PROVIDER, mode: 0o755 },
    ...findFiles('dist/muster*.{mjs,cjs,cache}').map((file) => copy(file, `lib/muster/${basename(file)}`)),
    ...findFiles('config/*.service').map((file) => copy(file, `lib/systemd/system/${basename(file)}`)),
    { path: 'lib/systemd/system/cloud-init.target.d/muster.conf', bytes: CLOUD_INIT_DROP_IN, mode: 0o644 },
    // systemd applies the first preset that matches a unit, so the prefix 00 overrides a distribution's `enable *`.
    copy('config/muster.preset', 'lib/systemd/system-preset/00-muster.preset'),
    copy('config/muster.initd', 'share/muster/muster.initd', 0o755),
    copy('config/boot-check.sh', 'share/muster/boot-check.sh', 0o755),
    ...debianFiles,
    ...findFiles(DOCUMENTATION_PATTERNS).map((file) => copy(file, `share/doc/muster/${file}`)),
    copy(`dist/${basename(LICENCES_PATH)}`, LICENCES_PATH),
  ]
}
