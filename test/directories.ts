/** Temporary directories. Each is removed after the `afterEach` or `afterAll` hooks of its scope have run. */
import { randomBytes } from 'node:crypto'
import { chmodSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { beforeAll, beforeEach, onTestFinished } from 'vitest'

const newPath = (parent: string): string => join(parent, `muster-${randomBytes(4).toString('hex')}`)

/** Creates the directory, and returns the function that removes it. */
function create(path: string): () => void {
  mkdirSync(path, { mode: 0o700 })
  return () => rmSync(path, { recursive: true, force: true })
}

/** Creates a directory for the running test, which must not be concurrent. */
export function testDirectory(parent: string = tmpdir()): string {
  const path = newPath(parent)
  onTestFinished(create(path))
  return path
}

/** Declares a directory that is empty at the start of each test in the file or `describe` block. */
export function useEmptyDirectory(parent: string = tmpdir()): string {
  const path = newPath(parent)
  beforeEach(() => onTestFinished(create(path)))
  return path
}

/** Declares a directory that all tests in the file or `describe` block share. */
export function useSharedDirectory(parent: string = tmpdir()): string {
  const path = newPath(parent)
  beforeAll(() => create(path))
  return path
}

/** Writes a file and its parent directories, and returns its path. The umask does not affect `mode`. */
export function putFile(path: string, content: string | Uint8Array, mode?: number): string {
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, content)
  if (mode !== undefined) chmodSync(path, mode)
  return path
}
