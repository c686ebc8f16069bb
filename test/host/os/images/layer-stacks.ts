/** Builds layers entry by entry, and extracts them beside files that must not change. */
import { lstatSync, mkdirSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { packTar, type TarHeader } from 'modern-tar'
import { extractLayer } from '../../../../src/host/os/images/layers.ts'
import { putFile } from '../../../directories.ts'
import { digestOf } from './containers.ts'

export type Entry = Omit<TarHeader, 'size'> & { readonly text?: string }

export const file = (name: string, text = ''): Entry => ({ name, type: 'file', text })
export const directory = (name: string): Entry => ({ name, type: 'directory' })
export const symlink = (name: string, linkname: string): Entry => ({ name, type: 'symlink', linkname })
export const hardLink = (name: string, linkname: string): Entry => ({ name, type: 'link', linkname })

export async function layerOf(entries: readonly Entry[]): Promise<Buffer> {
  const owner = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }
  const packed = await packTar(
    entries.map(({ text = '', ...header }) => ({
      header: { ...owner, ...header, size: text.length },
      body: text,
    })),
  )
  return Buffer.from(packed)
}

export interface Site {
  readonly tree: string
  /** A directory beside `tree` with the files `c`, `a/c` and `a/b/c`. */
  readonly outside: string
  /** Empties `tree`, and creates the files in `outside`. */
  reset(): void
  extract(layer: Buffer): Promise<void>
  /** Lists everything beside `tree`. */
  surroundings(): string[]
}

/** The tree lies deep in `work`, so that even a wrongly followed `..` stays in the test's directory. */
export function siteIn(work: string): Site {
  const tree = join(work, 'site/1/2/3/tree')
  const outside = join(dirname(tree), 'outside')
  return {
    tree,
    outside,
    reset() {
      rmSync(join(work, 'site'), { recursive: true, force: true })
      mkdirSync(tree, { recursive: true })
      for (const name of ['c', 'a/c', 'a/b/c']) putFile(join(outside, name), 'outside')
    },
    extract: (layer) =>
      extractLayer(putFile(join(work, 'layer.tar'), layer), `sha256:${digestOf(layer)}`, tree, 'test'),
    surroundings: () => listing(join(work, 'site')).filter((line) => !line.startsWith('1/2/3/tree')),
  }
}

/** Lists each file with its type, mode, owner, number of hard links and content. Follows no symlinks. */
export function listing(root: string, parent = ''): string[] {
  return readdirSync(join(root, parent)).flatMap((name) => {
    const path = join(parent, name)
    const found = lstatSync(join(root, path))
    const line = `${path} ${found.mode.toString(8)} ${found.uid}:${found.gid}`
    if (found.isDirectory()) return [line, ...listing(root, path)]
    const content = found.isFile() ? readFileSync(join(root, path)) : readlinkSync(join(root, path))
    return [`${line} ${found.nlink} ${content}`]
  })
}
