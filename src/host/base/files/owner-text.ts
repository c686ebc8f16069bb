/**
 * Protects an owner's text in the files that muster rewrites.
 *
 * Such a file ends with a checksum of its other lines, the seal. Before muster replaces or deletes a file whose seal
 * does not match, it keeps a copy as NAME.before-muster. It never replaces or deletes such a copy.
 */
import { hash } from 'node:crypto'
import { closeSync, fsyncSync, linkSync, openSync } from 'node:fs'
import { dirname } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'

const SEAL_PREFIX = '# muster keeps a copy of this file if it no longer matches this checksum: '

/** Seals a text that ends with a line break, and in which `#` starts a comment. */
export const withSeal = (text: string): string =>
  `${text}${SEAL_PREFIX}${hash('sha256', text).slice(0, 16)}\n`

export function sealState(text: string): 'intact' | 'broken' | 'missing' {
  const position = text.lastIndexOf(SEAL_PREFIX)
  if (position === -1) return 'missing'
  return text === withSeal(text.slice(0, position)) ? 'intact' : 'broken'
}

const COPY_SUFFIX = '.before-muster'

/** Returns the name or path of the file of which this is a copy, or null if it is no copy. */
export function originalOfCopy(name: string): string | null {
  const unnumbered = name.replace(/\.\d+$/, '')
  return unnumbered.endsWith(COPY_SUFFIX) ? unnumbered.slice(0, -COPY_SUFFIX.length) : null
}

/**
 * Links the file to the first free name of NAME.before-muster, NAME.before-muster.2, and so on. Unlike a rename, a link
 * never replaces a file, and leaves no moment in which a program misses the original. The caller must then replace the
 * original by a rename, or delete it.
 */
export function keepCopyOf(path: string, name = path): void {
  for (let number = 1; ; number++) {
    try {
      linkSync(path, number === 1 ? `${name}${COPY_SUFFIX}` : `${name}${COPY_SUFFIX}.${number}`)
      break
    } catch (error) {
      if (errorCode(error) !== 'EEXIST') throw error
    }
  }

  const directory = openSync(dirname(name), 'r')
  try {
    fsyncSync(directory)
  } finally {
    closeSync(directory)
  }
}
