/** Builds this checkout with `npm run build`. */
import { join } from 'node:path'
import { execa } from 'execa'

const ROOT = join(import.meta.dirname, '../..')

export interface MusterBuild {
  /** The command line that runs the built CLI on the host. */
  readonly muster: readonly [string, ...string[]]
  /** The paths of the packages to install on machines. */
  readonly tarball: string
  readonly deb: string
}

export async function buildMuster(): Promise<MusterBuild> {
  const { stdout } = await execa('npm', ['run', '--silent', 'build'], { cwd: ROOT })
  const madeAs = (ending: string): string => {
    const file = stdout.split('\n').find((line) => line.endsWith(ending))
    if (file === undefined) throw new Error(`the build makes no ${ending}`)
    return file
  }
  return {
    muster: [process.execPath, join(ROOT, 'dist/muster.mjs')],
    tarball: madeAs('.tar.gz'),
    deb: madeAs('.deb'),
  }
}
