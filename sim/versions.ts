/**
 * Checks that seeds give the same results on several Node.js versions, so that failures are reproducible. All versions
 * run one bundle, because older ones cannot run TypeScript. The current version also runs the sources.
 */
import { spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { build } from 'esbuild'
import { flagsOf, runCommand, UsageError } from './campaign/flags.ts'
import { differing, type SeedDigests } from './versions/differing.ts'

/** The oldest and newest Node.js versions to compare with the pinned one. */
const OTHERS = ['22.23.3', '26.10.0'] as const

const USAGE = `usage: npm run sim -- versions [--node PATH]… [--json]

  Compares this Node with the machine's own, and with ${OTHERS.join(' and ')} from npm.

  --node PATH  compare with this binary instead (repeatable)
  --json       print the result as JSON

exit codes: 0 all results are equal, 1 a result differs, 2 wrong usage`

const ROOT = join(import.meta.dirname, '..')
const DIGESTS_SCRIPT = join(ROOT, 'sim/versions/digests.ts')

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    node: { type: 'string', multiple: true },
    json: { type: 'boolean', default: false },
  })
  const others = values.node ?? [...nodeInPath(), ...OTHERS.map(installed)]
  const directory = mkdtempSync(join(tmpdir(), 'muster-versions-'))
  try {
    const file = join(directory, 'play.mjs')
    await bundleInto(file)
    const here = `${process.version} from sources`
    const results = await Promise.all([
      digestsOf(process.execPath, DIGESTS_SCRIPT, here),
      ...[process.execPath, ...others].map((node) => digestsOf(node, file, versionOf(node))),
    ])
    const faults = differing(results)
    if (values.json) console.log(JSON.stringify({ versions: results.map(({ version }) => version), faults }))
    else {
      for (const { version, digests } of results) console.log(`${version}: ${digests.size} seeds`)
      for (const fault of faults) console.log(fault)
      if (faults.length === 0) console.log('all results are equal')
    }
    return faults.length === 0 ? 0 : 1
  } finally {
    rmSync(directory, { recursive: true })
  }
})

/** Finds the system's Node.js, skipping the pinned one that npm scripts put first in PATH. */
function nodeInPath(): string[] {
  const directories = (process.env.PATH ?? '')
    .split(delimiter)
    .filter((path) => !path.includes('node_modules'))
  const own = directories.map((path) => join(path, 'node')).find((path) => existsSync(path))
  return own === undefined || versionOf(own) === process.version ? [] : [own]
}

function versionOf(node: string): string {
  const { stdout, status } = spawnSync(node, ['--version'], { encoding: 'utf8' })
  if (status !== 0) throw new UsageError(`${node} is not a Node.js binary`)
  return stdout.trim()
}

/** Installs a Node.js version inside node_modules, where the next `npm ci` removes it. */
function installed(version: string): string {
  const directory = join(ROOT, 'node_modules/.cache/muster-versions', version)
  const name = `node-${process.platform}-${process.arch}`
  const path = join(directory, 'node_modules', name, 'bin/node')
  if (existsSync(path)) return path
  const npm = ['install', '--no-save', '--ignore-scripts', '--loglevel=error', '--prefix', directory]
  const { status, error } = spawnSync('npm', [...npm, `${name}@${version}`], {
    stdio: ['ignore', process.stderr.fd, process.stderr.fd],
  })
  if (status !== 0)
    throw new Error(`npm did not install Node ${version}: ${error?.message ?? `code ${status}`}`)
  return path
}

async function bundleInto(outfile: string): Promise<void> {
  await build({
    entryPoints: [DIGESTS_SCRIPT],
    outfile,
    absWorkingDir: ROOT,
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    mainFields: ['module', 'main'],
    logLevel: 'warning',
  })
}

function digestsOf(node: string, file: string, version: string): Promise<SeedDigests> {
  return new Promise((resolve, reject) => {
    const child = spawn(node, ['--no-warnings', file], { stdio: ['ignore', 'pipe', 'inherit'] })
    let text = ''
    child.stdout.setEncoding('utf8').on('data', (piece: string) => {
      text += piece
    })
    child.once('error', reject)
    child.once('close', (code) => {
      const digests = new Map(
        text
          .trim()
          .split('\n')
          .map((line): [string, string] => {
            const [seed = '', digest = ''] = line.split(' ')
            return [seed, digest]
          }),
      )
      if (code === 0) resolve({ version, digests })
      else reject(new Error(`${version} ended with code ${code}`))
    })
  })
}
