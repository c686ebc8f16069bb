/** Builds a disk image with `muster image build`, and inspects its root file system. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { stringify } from 'yaml'
import { debugfs } from '../../src/host/os/images/debugfs.ts'
import { readDiskImage } from '../../src/tools/pxe/disk-image.ts'
import type { RemoteOperator } from './remote-operator.ts'

const ROOT = join(import.meta.dirname, '../..')
/** The command line that runs muster from this checkout's sources. */
export const SOURCES = [process.execPath, join(ROOT, 'src/main.ts')] as const
/** The bundle that an image build from source leaves behind. It starts much faster than the sources. */
export const BUNDLED = [process.execPath, join(ROOT, 'dist/muster.mjs')] as const

export interface BuiltDisk {
  readonly file: string
  readonly system: { readonly version: string }
  readonly warnings: readonly string[]
}

/** Writes a cloud-config without operator keys for a single-machine cluster, and returns its path. */
export async function writeCloudConfig(
  operator: RemoteOperator,
  directory: string,
  top: object,
  muster: object = { distribution: { kind: 'none' } },
): Promise<string> {
  const token = await operator.muster('token', 'new', '--expect', '1', '--network', 'lab')
  const path = join(directory, 'lab.yaml')
  writeFileSync(path, `#cloud-config\n${stringify({ ...top, muster: { token, ...muster } })}`, {
    mode: 0o600,
  })
  return path
}

export async function buildDisk(
  operator: RemoteOperator,
  cloudConfig: string,
  ...more: readonly string[]
): Promise<BuiltDisk> {
  const output = ['--output', cloudConfig.replace(/yaml$/, 'img'), '--one-machine', '--json']
  return JSON.parse(await operator.muster('image', 'build', cloudConfig, ...output, ...more)) as BuiltDisk
}

/** Extracts the active slot's file system next to the disk image, and returns its path. */
export async function systemOf({ file }: BuiltDisk): Promise<string> {
  const { partitionOffsets: begins } = await readDiskImage(file)
  const system = `${file}.system`
  await execa('debugfs', ['-R', `dump /cOS/active.img ${system}`, `${file}?offset=${begins.get('state')}`])
  return system
}

export const textIn = (system: string, path: string): Promise<string> => debugfs(system, `cat "${path}"`)
