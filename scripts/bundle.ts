/**
 * `npm run bundle` packs src/main.ts and its imports into a few files. The packages ship these files, because Node strips
 * no types below node_modules, and because they load much faster.
 *
 *     dist/muster.mjs            the entry point, which loads one of the next three
 *     dist/muster-quick.cjs      `muster status`, `version` and `help`
 *     dist/muster-daemon.cjs     `muster up`, and other code that uses the peer network
 *     dist/muster-command.cjs    all other commands
 *     dist/muster-*.cache        the compiled code of those three (load-bundle.ts)
 *     dist/muster-s3.mjs         the AWS client, which only servers with a backup bucket load
 *
 * The bundles share no chunks, because a daemon may run for days after its files were replaced. It then loads the S3
 * bundle of another release, so the name and the exports of that bundle must not change.
 */
import { execFileSync } from 'node:child_process'
import { globSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild'
import type * as Cli from '../src/cli/command.ts'
import { NODE_OPTIONS } from '../src/tools/system/node-options.ts'
import { commitOf } from './commit.ts'
import { licencesOf, npmDirectoriesOf } from './licences.ts'
import { cacheOf, loadBundle, WRAPPER } from './load-bundle.ts'

export const ROOT = join(import.meta.dirname, '..')
const inDist = (name: string): string => join(ROOT, 'dist', name)
export const BUNDLE = inDist('muster.mjs')
const DAEMON_BUNDLE = inDist('muster-daemon.cjs')
const COMMAND_BUNDLE = inDist('muster-command.cjs')
const QUICK_BUNDLE = inDist('muster-quick.cjs')
const S3_BUNDLE = inDist('muster-s3.mjs')
/** In build order: the quick bundle gets its list of commands from the command bundle. */
const BUNDLES: readonly string[] = [DAEMON_BUNDLE, COMMAND_BUNDLE, QUICK_BUNDLE, S3_BUNDLE, BUNDLE]
const isCached = (file: string): boolean => file.endsWith('.cjs')
/** Licences of all packages in the bundles. */
const LICENCES = inDist('THIRD-PARTY-LICENCES.txt')

/** Maps source files to the bundle that contains them. The other bundles load that bundle from the same directory. */
const PLACES: Readonly<Record<string, string>> = {
  'src/cli/daemon.ts': DAEMON_BUNDLE,
  'src/cli/run-daemon.ts': DAEMON_BUNDLE,
  'src/tools/pxe/members.ts': DAEMON_BUNDLE,
  'src/cli/command.ts': COMMAND_BUNDLE,
  'src/cli/quick.ts': QUICK_BUNDLE,
  'src/features/backups/s3-client.ts': S3_BUNDLE,
}

const apart = (own: string): Plugin => ({
  name: 'apart',
  setup: ({ onResolve, onLoad }) => {
    const names = Object.keys(PLACES).map((source) => basename(source))
    onResolve({ filter: new RegExp(`/(${names.join('|')})$`) }, ({ path, resolveDir }) => {
      const place = PLACES[join(resolveDir, path).slice(ROOT.length + 1)]
      if (place === undefined || place === own) return null
      return isCached(place)
        ? { path: basename(place), namespace: 'bundle' }
        : { path: `./${basename(place)}`, external: true }
    })
    onLoad({ filter: /./, namespace: 'bundle' }, ({ path }) => ({
      contents: `module.exports = require('./load-bundle.ts').loadBundle('${path}')`,
      resolveDir: import.meta.dirname,
    }))
  },
})

const textOf = (file: string): string => readFileSync(join(ROOT, file), 'utf8')

/** The dashboard serves this file as text, so esbuild does not list it among a bundle's inputs. */
const IDIOMORPH = 'node_modules/idiomorph/dist/idiomorph.min.js'

/** The modules whose exports are computed at build time. */
const CONSTANTS: Readonly<Record<string, () => object | Promise<object>>> = {
  'src/host/os/engines/kairos/grub-config.ts': () => ({ GRUB_CONFIG: textOf('config/grub.cfg') }),
  'src/features/dashboard/idiomorph.ts': () => ({ IDIOMORPH: textOf(IDIOMORPH) }),
  'src/tools/pxe/texts.ts': () => ({
    INSTALLER: textOf('config/installer/init.sh'),
    INSTALLER_GRUB: textOf('config/installer/grub.cfg'),
  }),
  'src/cli/overview.ts': async () => ({
    OVERVIEW: await (loadBundle(COMMAND_BUNDLE) as typeof Cli).listCommands(),
  }),
}
const inlined: Plugin = {
  name: 'inlined',
  setup: ({ onLoad }) => {
    for (const [source, compute] of Object.entries(CONSTANTS))
      onLoad({ filter: new RegExp(`/${source}$`) }, async () => ({
        contents: Object.entries(await compute())
          .map(([name, value]) => `export const ${name} = ${JSON.stringify(value)}`)
          .join('\n'),
      }))
  },
}

const AS_MODULE: BuildOptions = {
  format: 'esm',
  // CommonJS packages in the bundle call require() for Node's own modules.
  banner: {
    js: `#!/usr/bin/env -S node ${NODE_OPTIONS}
const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);`,
  },
}
const AS_SCRIPT: BuildOptions = {
  format: 'cjs',
  supported: { 'dynamic-import': false },
  banner: { js: WRAPPER.start },
  footer: { js: WRAPPER.end },
}

/**
 * Escapes the characters that esbuild leaves in regular expressions and tagged templates. V8 keeps the source in memory,
 * and a single such character would double its size.
 */
const inAscii = (code: string): string =>
  code.replace(/[\u0080-\uffff]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)

/** @returns the directories of the npm packages in the bundles */
export async function bundle(): Promise<string[]> {
  const inputs: Metafile['inputs'] = {}
  for (const file of BUNDLES) Object.assign(inputs, await makeBundle(file))
  // Bundles of earlier builds must not get into a package.
  for (const name of globSync('muster-*.{mjs,cjs}', { cwd: dirname(BUNDLE) }))
    if (!BUNDLES.includes(inDist(name))) rmSync(inDist(name), { force: true })
  const npmDirectories = npmDirectoriesOf(ROOT, [...Object.keys(inputs), IDIOMORPH])
  const licences = licencesOf(npmDirectories)
  replaceFile(LICENCES, (next) => writeFileSync(next, licences))
  return npmDirectories
}

/** @returns the files that went into the bundle, by their paths below the root */
async function makeBundle(file: string): Promise<Metafile['inputs']> {
  const sources = Object.keys(PLACES).filter((source) => PLACES[source] === file)
  const entry: BuildOptions =
    file === BUNDLE
      ? { entryPoints: [join(ROOT, 'src/main.ts')] }
      : {
          stdin: {
            contents: sources.map((path) => `export * from './${path}'`).join('\n'),
            resolveDir: ROOT,
          },
        }
  const { metafile, outputFiles } = await build({
    ...entry,
    outfile: file,
    write: false,
    absWorkingDir: ROOT,
    bundle: true,
    platform: 'node',
    ...(isCached(file) ? AS_SCRIPT : AS_MODULE),
    target: 'node26',
    metafile: true,
    legalComments: 'none',
    // Names are kept for stack traces.
    minifyWhitespace: true,
    minifySyntax: true,
    // Short lines keep the positions in stack traces useful.
    lineLimit: 200,
    define: {
      ...(isCached(file) && { 'import.meta.dirname': '__dirname' }),
      'process.env.NODE_ENV': '"production"',
      'process.env.MUSTER_COMMIT': JSON.stringify(file === BUNDLE ? (commitOf(ROOT)?.name ?? '') : ''),
    },
    plugins: [apart(file), inlined],
  })
  const output = outputFiles?.[0]
  if (metafile === undefined || output === undefined) throw new Error('esbuild made no file')
  replaceFile(file, (next) => writeFileSync(next, inAscii(output.text), { mode: 0o755 }))
  const makeCache = [...NODE_OPTIONS.split(' '), join(ROOT, 'scripts/make-cache.ts'), file]
  // The empty environment keeps the builder's own NODE_OPTIONS out of the cache.
  if (isCached(file))
    replaceFile(cacheOf(file), (next) => execFileSync(process.execPath, [...makeCache, next], { env: {} }))
  return metafile.inputs
}

/** Replaces a file atomically, because a lab may copy it during another build. */
export function replaceFile(path: string, write: (file: string) => void): void {
  mkdirSync(dirname(path), { recursive: true })
  const next = `${path}.${process.pid}`
  write(next)
  renameSync(next, path)
}

if (import.meta.main) {
  await bundle().catch((error: Error) => {
    // esbuild has printed its own errors already.
    if (!('errors' in error)) process.stderr.write(`${error.message}\n`)
    process.exit(1)
  })
}
