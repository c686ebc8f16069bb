import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import {
  makeDirectoryDurably,
  writeDurably,
  writeDurablySync,
} from '../../../../src/host/base/files/durable-file.ts'
import { putFile, useSharedDirectory } from '../../../directories.ts'

const root = useSharedDirectory()
const modeOf = (path: string) => statSync(path).mode & 0o777

describe('makeDirectoryDurably', () => {
  it('creates the directory and its parents with mode 0700', async () => {
    const path = join(root, 'a/b/c')
    await makeDirectoryDurably(path)
    await makeDirectoryDurably(path)
    expect(['a', 'a/b', 'a/b/c'].map((name) => modeOf(join(root, name)))).toEqual([0o700, 0o700, 0o700])
  })

  it('succeeds when called concurrently for the same path', async () => {
    const path = join(root, 'd/e/f')
    await Promise.all(Array.from({ length: 8 }, () => makeDirectoryDurably(path)))
    expect(statSync(path).isDirectory()).toBe(true)
  })

  it('fails if the path or one of its parents is a file', async () => {
    const file = putFile(join(root, 'file'), '')
    await expect(makeDirectoryDurably(file)).rejects.toMatchObject({ code: 'EEXIST' })
    await expect(makeDirectoryDurably(join(file, 'below/it'))).rejects.toMatchObject({ code: 'ENOTDIR' })
  })

  it('fails with ENOENT instead of retrying forever if the path is under /proc', async () => {
    await expect(makeDirectoryDurably('/proc/muster/state')).rejects.toMatchObject({ code: 'ENOENT' })
  })
})

it.each([writeDurably, writeDurablySync])(
  '$name reports the error of the write if it cannot remove the temporary file either',
  async (write) => {
    const path = putFile(join(root, write.name), 'old')
    putFile(join(`${path}.new`, 'obstacle'), '')
    await expect(async () => write(path, 'new')).rejects.toMatchObject({ code: 'EISDIR', syscall: 'open' })
    expect(readFileSync(path, 'utf8')).toBe('old')
  },
)
