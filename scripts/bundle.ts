/**
 * `npm run bundle`: src/main.ts and all that it needs as a few files. Packages ship these, because Node strips no types below
 * node_modules. They also start faster than a thousand.
 *
 *     dist/muster.mjs            what is started; loads one of the next two
 *     dist/muster-daemon.mjs     `muster up`, and what else speaks with machines as they do
 *     dist/muster-command.mjs    all other verbs, which start faster without the daemon's code
 *     dist/muster-s3.mjs         AWS' official client, which only servers with a bucket for backups load
 *
 * Each is whole. A daemon may run on for days after its files were replaced, and must find nothing missing then.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild'
import { NODE_OPTIONS } from '../src/tools/system/node-options.ts'
import { commitOf } from './commit.ts'
import { licencesOf } from './licences.ts'

export const ROOT = join(import.meta.dirname, '..')
const inDist = (name: string): string => join(ROOT, 'dist', name)
export const BUNDLE = inDist('muster.mjs')
const DAEMON_BUNDLE = inDist('muster-daemon.mjs')
const COMMAND_BUNDLE = inDist('muster-command.mjs')
const S3_BUNDLE = inDist('muster-s3.mjs')
const BUNDLES: readonly string[] = [BUNDLE, DAEMON_BUNDLE, COMMAND_BUNDLE, S3_BUNDLE]
/** Licences of all packages in the bundles. */
const LICENCES = inDist('THIRD-PARTY-LICENCES.txt')

/** Which bundle has these files of src. The others load it from beside themselves. */
const PLACES: Readonly<Record<string, string>> = {
  'src/cli/daemon.ts': DAEMON_BUNDLE,
  'src/host/daemon.ts': DAEMON_BUNDLE,
  'src/tools/pxe/members.ts': DAEMON_BUNDLE,
  'src/cli/command.ts': COMMAND_BUNDLE,
  'src/features/backups/s3-client.ts': S3_BUNDLE,
}

const apart = (own: string): Plugin => ({
  name: 'apart',
  setup: ({ onResolve }) =>
    onResolve({ filter: /^\..*\.ts$/ }, ({ path, resolveDir }) => {
      const place = PLACES[join(resolveDir, path).slice(ROOT.length + 1)]
      return place === undefined || place === own ? null : { path: `./${basename(place)}`, external: true }
    }),
})

/** Files of config that the command needs: beside the sources, and texts in the bundle. */
const TEXTS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'src/tools/disk-images/grub-config.ts': { GRUB_CONFIG: 'config/grub.cfg' },
  'src/tools/pxe/texts.ts': {
    INSTALLER: 'config/installer/init.sh',
    INSTALLER_GRUB: 'config/installer/grub.cfg',
  },
}
const inlined: Plugin = {
  name: 'inlined',
  setup: ({ onLoad }) =>
    onLoad({ filter: /\/(disk-images\/grub-config|pxe\/texts)\.ts$/ }, ({ path }) => ({
      contents: Object.entries(TEXTS[path.slice(ROOT.length + 1)] ?? {})
        .map(
          ([name, file]) =>
            `export const ${name} = ${JSON.stringify(readFileSync(join(ROOT, file), 'utf8'))}`,
        )
        .join('\n'),
    })),
}

export async function bundle(): Promise<void> {
  const inputs: Metafile['inputs'] = {}
  for (const file of BUNDLES) Object.assign(inputs, await makeBundle(file))
  const licences = licencesOf(ROOT, Object.keys(inputs))
  replaceFile(LICENCES, (next) => writeFileSync(next, licences))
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
    format: 'esm',
    target: 'node24',
    metafile: true,
    legalComments: 'none',
    // Node keeps the text in memory, with two bytes for each character where a comment has one such as “≤”.
    minifyWhitespace: true,
    // So that a stack trace still says where.
    lineLimit: 200,
    // CommonJS packages in the bundle call require() for Node's own modules.
    banner: {
      js: [
        `#!/usr/bin/env -S node ${NODE_OPTIONS}`,
        "import { createRequire as musterCreateRequire } from 'node:module'",
        'const require = musterCreateRequire(import.meta.url)',
      ].join('\n'),
    },
    define: {
      'process.env.NODE_ENV': '"production"',
      'process.env.MUSTER_COMMIT': JSON.stringify(file === BUNDLE ? (commitOf(ROOT)?.name ?? '') : ''),
    },
    plugins: [apart(file), inlined],
  })
  const output = outputFiles?.[0]
  if (metafile === undefined || output === undefined) throw new Error('esbuild made no file')
  replaceFile(file, (next) => writeFileSync(next, output.contents, { mode: 0o755 }))
  return metafile.inputs
}

/** A reader of `path` sees the old file or the new one, never half: labs copy it while others build. */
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
