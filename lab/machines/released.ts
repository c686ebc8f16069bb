/** Builds released versions of muster from this repository's history, to test updates. */
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import type { Lab } from './lab.ts'
import { SHARED_PATH } from './lab-machine.ts'
import { bundledProgram, installProgram, type MusterProgram } from './program.ts'

const ROOT = join(import.meta.dirname, '../..')

/** 0.10.0, the latest release. It must work in one cluster with this checkout during a rolling update. */
export const PREVIOUS_RELEASE = '697caf3a4'

// The tests run the following releases to write data that this checkout must open, or as a peer that it refuses.

/** 0.9.0, the first release with format level 19, and the last that forms a cluster from the token of the examples. */
export const LEVEL_19_RELEASE = 'd6812c60f'
/** 0.8.0, the last release with format level 18. */
export const LAST_LEVEL_18_RELEASE = 'e9a2c0a38'
/** 0.7.0, the first release with format level 18. */
export const LEVEL_18_RELEASE = '8139fdac8'
/** 0.6.0, the only release with format level 17. */
export const LEVEL_17_RELEASE = '30e1d875'
/** 0.5.0, the last release with format level 16. */
export const LAST_LEVEL_16_RELEASE = '7902c753'
/** 0.4.0, the first release whose backups record the cluster's settings and operator keys. */
export const SETTINGS_BACKUP_RELEASE = '067b2902'
/** 0.3.0, the first release with format level 16 and volume backups. */
export const LEVEL_16_RELEASE = 'ff7c959e'
/** 0.2.0, the last release with format level 15. */
export const LEVEL_15_RELEASE = '741021ba'
/** 0.1.0, whose installed disks must remain upgradable. */
export const DEBIAN_12_RELEASE = '3613af61'

/** A built release, which runs on the Node that it pins. The caller must delete `directory`. */
export interface Released {
  readonly program: MusterProgram
  readonly directory: string
}

export async function release(commit: string): Promise<Released> {
  const directory = mkdtempSync(join(tmpdir(), `muster-${commit}-`))
  try {
    const source = join(directory, 'source')
    mkdirSync(source)
    const archive = join(directory, 'source.tar')
    await execa('git', ['archive', `--output=${archive}`, commit], { cwd: ROOT }).catch((error: unknown) => {
      throw new Error(`the release ${commit} is not in this clone's history: is it a shallow one?`, {
        cause: error,
      })
    })
    await execa('tar', ['-xf', archive, '-C', source])
    await bringPackages(source)
    const node = join(source, `node_modules/node-linux-${process.arch}/bin/node`)
    await execa(node, ['scripts/bundle.ts'], { cwd: source })
    return { program: bundledProgram(join(source, 'dist/muster.mjs'), node), directory }
  } catch (error) {
    rmSync(directory, { recursive: true })
    throw error
  }
}

/** Links this checkout's node_modules if it has every package of the release in the same version, or else installs them. */
async function bringPackages(source: string): Promise<void> {
  const packagesIn = (directory: string): Record<string, { integrity?: string }> =>
    JSON.parse(readFileSync(join(directory, 'package-lock.json'), 'utf8')).packages
  const installed = packagesIn(ROOT)
  if (
    Object.entries(packagesIn(source)).every(
      ([path, { integrity }]) => installed[path]?.integrity === integrity,
    )
  )
    symlinkSync(join(ROOT, 'node_modules'), join(source, 'node_modules'))
  else
    await execa('npm', ['ci', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'], {
      cwd: source,
    })
}

export function installRelease(lab: Lab, { program }: Pick<Released, 'program'>): MusterProgram {
  const directory = join(lab.directory, 'shared/released')
  mkdirSync(directory)
  const seenAs = `${SHARED_PATH}/released`
  const [node, ...args] = program.argv
  // The caller may delete the release's directory while the lab runs.
  copyFileSync(node, join(directory, 'node'))
  return installProgram({ ...program, argv: [`${seenAs}/node`, ...args] }, directory, seenAs)
}
