/** Selects the muster program that a lab runs: a fresh bundle if esbuild is installed, and otherwise the sources. */
import { chmodSync, copyFileSync, existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { execa } from 'execa'

const ROOT = join(import.meta.dirname, '../..')

export interface MusterProgram {
  /** The command line up to the subcommand. */
  readonly argv: readonly [file: string, ...args: string[]]
  /** The path of the bundle's main file, or null when running from source. */
  readonly bundle: string | null
}

/**
 * The bundle starts three times faster and needs less memory. MUSTER_LAB_PROGRAM=source
 * selects the sources, MUSTER_LAB_PROGRAM=FILE another bundle.
 */
export async function findProgram(): Promise<MusterProgram> {
  const wanted = process.env.MUSTER_LAB_PROGRAM ?? ''
  const sources: MusterProgram = { argv: [process.execPath, join(ROOT, 'src/main.ts')], bundle: null }
  if (wanted === 'source') return sources
  if (wanted !== '') return bundledProgram(resolve(wanted))
  if (!existsSync(join(ROOT, 'node_modules/esbuild'))) return sources
  await execa(process.execPath, ['scripts/bundle.ts'], { cwd: ROOT })
  return bundledProgram(join(ROOT, 'dist/muster.mjs'))
}

/** Returns the bundle with the Node options that its release's packages use, which are in its first line. */
export function bundledProgram(bundle: string, node = process.execPath): MusterProgram {
  const options = /^#!.* node (.*)/.exec(readFileSync(bundle, 'utf8'))?.[1]?.split(' ') ?? []
  return { argv: [node, ...options, bundle], bundle }
}

/** Builds the bundle once for all child processes, so that no child reads a bundle that another is still writing. */
export async function findProgramForAll(): Promise<void> {
  const { bundle } = await findProgram()
  process.env.MUSTER_LAB_PROGRAM = bundle ?? 'source'
}

/**
 * Copies the program, so that later builds do not affect the lab, and adds a `muster` command for interactive use.
 * @param seenAs the path of the directory on the lab's hosts
 */
export function installProgram(program: MusterProgram, directory: string, seenAs: string): MusterProgram {
  let installed = program
  if (program.bundle !== null) {
    copyFileSync(program.bundle, join(directory, 'muster.mjs'))
    // Use a glob, because the bundle's additional files differ between releases.
    const beside = globSync('muster-*.{mjs,cjs,cache}', { cwd: dirname(program.bundle) })
    for (const file of beside) copyFileSync(join(dirname(program.bundle), file), join(directory, file))
    const [node, ...args] = program.argv
    const bundle = `${seenAs}/muster.mjs`
    installed = { argv: [node, ...args.with(-1, bundle)], bundle }
  }
  const command = join(directory, 'muster')
  writeFileSync(command, `#!/bin/sh\nexec ${installed.argv.map((word) => `'${word}'`).join(' ')} "$@"\n`)
  chmodSync(command, 0o755)
  return installed
}
