/** Installs a fake k3s or k0s as a single executable. Each version has a different checksum, as real builds do. */
import { chmodSync, mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { build } from 'esbuild'

export interface FakeOptions {
  readonly version: string
  /** The multiplier for all intervals. The default of 0.1 runs ten times as fast as the real program. */
  readonly timeScale?: number
  /** The Node.js binary that runs the fake. The default is the current binary. */
  readonly node?: string
}

const bundles = new Map<string, Promise<string>>()

/** Bundles the fake, once per process. */
async function program(kind: 'k3s' | 'k0s'): Promise<string> {
  const made =
    bundles.get(kind) ??
    build({
      entryPoints: [join(import.meta.dirname, `../${kind}/main.ts`)],
      write: false,
      bundle: true,
      platform: 'node',
      format: 'cjs',
      target: 'node26',
      legalComments: 'none',
      logLevel: 'error',
    }).then(({ outputFiles: [file] }) => {
      if (file === undefined) throw new Error('esbuild made no file')
      return file.text
    })
  bundles.set(kind, made)
  return made
}

/** Replaces the file atomically, even while it is running, and returns `path`. */
export async function installFake(
  kind: 'k3s' | 'k0s',
  path: string,
  { version, timeScale = 0.1, node = process.execPath }: FakeOptions,
): Promise<string> {
  const baked = JSON.stringify({ version, commit: commitOf(version), timeScale })
  const text = `#!${node}\nconst FAKE = ${baked}\n${await program(kind)}`
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(`${path}.new`, text, { mode: 0o755 })
  chmodSync(`${path}.new`, 0o755)
  renameSync(`${path}.new`, path)
  return path
}

const commitOf = (version: string): string => Buffer.from(version).toString('hex').slice(-8)
