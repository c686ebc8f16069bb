/**
 * Builds substitutes for the Dockerfile's base images, for a Docker engine without registry access: a small Debian,
 * with and without Node and npm. They already contain the packages that the Dockerfile would download.
 */
import { copyFileSync, cpSync, mkdirSync, readFileSync, realpathSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { cached } from './cache.ts'
import type { Engine } from './engine.ts'

const ROOT = join(import.meta.dirname, '../..')
const DEBIAN = 'debian:bookworm-slim'
const NODE = 'node:26-bookworm-slim'
/** The official Debian image also excludes these paths. */
const LEFT_OUT = ['/usr/share/doc/*', '/usr/share/info/*', '/usr/share/man/*', '/usr/share/locale/*']

const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8')

async function cachedRoots(): Promise<{ debian: string; node: string; registry: string }> {
  // npm's cache identifies a package by its URL.
  const { stdout: registry } = await execa('npm', ['config', 'get', 'registry', '--no-json'])
  const [debian, node] = await Promise.all([
    debianRoot(),
    cached('node', `${registry} ${read('package-lock.json')}`, layOutNode),
  ])
  return { debian, node, registry }
}

export async function makeBaseImages({ env }: Engine): Promise<void> {
  const { debian, node, registry } = await cachedRoots()
  // `docker import` would spend most of its time on compressing the archive.
  await execa('docker', ['build', '--tag', DEBIAN, '--file', '-', debian], {
    env,
    input: 'FROM scratch\nADD root.tar /',
  })
  await execa('docker', ['build', '--tag', NODE, '--file', '-', node], {
    env,
    input: `FROM ${DEBIAN}\nCOPY . /\nENV npm_config_offline=true npm_config_registry=${registry}`,
  })
}

/** Returns a cached directory that contains Debian's root file system as root.tar. */
function debianRoot(): Promise<string> {
  const packages = read('Dockerfile').match(/(?<=--no-install-recommends )[\w .+-]+\w/g) ?? []
  const args = [
    '--variant=minbase',
    `--include=${packages.join(' ')}`,
    '--customize-hook=: >"$1/etc/apt/sources.list"',
    ...LEFT_OUT.map((path) => `--dpkgopt=path-exclude=${path}`),
    'bookworm',
  ]
  return cached('debian', args.join(' '), (directory) => {
    mkdirSync(directory)
    return execa('mmdebstrap', [...args, join(directory, 'root.tar')])
  })
}

/** Fills `directory` with the running Node binary, the host's npm, and an npm cache of the project's dependencies. */
async function layOutNode(directory: string, scratch: string): Promise<void> {
  // Resolve the `npm` symlink to …/npm/bin/npm-cli.js.
  const npm = realpathSync((await execa('sh', ['-c', 'command -v npm'])).stdout)
  const local = join(directory, 'usr/local')
  cpSync(process.execPath, join(local, 'bin/node'))
  cpSync(dirname(dirname(process.env.npm_execpath ?? npm)), join(local, 'lib/node_modules/npm'), {
    recursive: true,
  })
  symlinkSync('../lib/node_modules/npm/bin/npm-cli.js', join(local, 'bin/npm'))
  for (const file of ['package.json', 'package-lock.json', '.npmrc'])
    copyFileSync(join(ROOT, file), join(scratch, file))
  await execa('npm', ['ci', '--ignore-scripts', '--cache', join(directory, 'root/.npm')], { cwd: scratch })
}

// .ci/run fills the cache in the background.
if (import.meta.main) await cachedRoots()
