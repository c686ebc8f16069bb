import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, renameSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import {
  copyNameBeforeRestore,
  makeSafetyCopy,
  quarantineDirectory,
  replaceDataDirectory,
  undoRestore,
} from '../../../src/host/distribution/data-directory.ts'
import { problemFromError } from '../../../src/host/distribution/datastore-problems.ts'
import { readData } from '../../../src/host/distribution/etcd/data.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()
const data = join(root, 'data')
const contentOf = (directory: string): string => readFileSync(join(directory, 'db'), 'utf8')

beforeEach(() => void putFile(join(data, 'db'), 'old'))

it('data that is moved aside never replaces data that was moved aside before', async () => {
  putFile(`${data}.aside-1-1/db`, 'older')
  expect(await quarantineDirectory(data, 1)).toBe(`${data}.aside-1-2`)
  expect([contentOf(`${data}.aside-1-1`), contentOf(`${data}.aside-1-2`)]).toEqual(['older', 'old'])
})

describe('replacing a data directory', () => {
  it('discards what an interrupted attempt has left, and keeps the old data', async () => {
    putFile(`${data}.part/left`, '')
    await replaceDataDirectory(data, 1, async (part) => void putFile(join(part, 'db'), 'new'))
    expect([readdirSync(data), contentOf(data), contentOf(`${data}.aside-1-1`)]).toEqual([
      ['db'],
      'new',
      'old',
    ])
  })

  it('leaves only the old data if the new data cannot be completed', async () => {
    const make = async (part: string): Promise<void> => {
      putFile(join(part, 'db'), 'half')
      throw new Error('no space left')
    }
    await expect(replaceDataDirectory(data, 1, make)).rejects.toThrow('no space left')
    expect([readdirSync(root), contentOf(data)]).toEqual([['data'], 'old'])
  })
})

describe('the safety copy of a data directory', () => {
  it('is not overwritten when an interrupted operation is repeated', async () => {
    await makeSafetyCopy(data, 'before')
    putFile(join(data, 'db'), 'half')
    expect(await makeSafetyCopy(data, 'before')).toBeNull()
    expect(contentOf(`${data}.aside-before`)).toBe('old')
  })

  it('is removed if a file cannot be copied', async () => {
    execFileSync('mkfifo', [join(data, 'pipe')])
    await expect(makeSafetyCopy(data, 'before')).rejects.toThrow('FIFO')
    expect(readdirSync(root)).toEqual(['data'])
  })
})

describe('the rollback of an interrupted restore', () => {
  const genesis = digest('a1'.repeat(32))
  const wanted = { genesis, epoch: 3 }

  async function interruptRestore(epoch: number): Promise<void> {
    await makeSafetyCopy(data, copyNameBeforeRestore({ genesis, epoch }))
    putFile(join(data, 'db'), 'half')
  }

  it.each([
    ['this restore', 3],
    ['an earlier restore that was cancelled', 2],
  ])('puts back the copy from before %s', async (_, epoch) => {
    await interruptRestore(epoch)
    await undoRestore(data, { genesis, epoch: 1 }, wanted)
    expect([readdirSync(root), contentOf(data)]).toEqual([['data'], 'old'])
  })

  it('continues after a power cut between its two renames', async () => {
    await interruptRestore(3)
    renameSync(data, `${data}.part`)
    await undoRestore(data, null, wanted)
    expect([readdirSync(root), contentOf(data)]).toEqual([['data'], 'old'])
  })

  it.each([
    ['was restored completely', wanted],
    ['belongs to another cluster', { genesis: digest('b2'.repeat(32)), epoch: 1 }],
    ['has no marker', null],
  ])('does not replace data that %s', async (_, found) => {
    await interruptRestore(3)
    await undoRestore(data, found, wanted)
    expect(contentOf(data)).toBe('half')
  })
})

it('an etcd directory that cannot be listed counts as data, so that no second cluster is created over it', () => {
  mkdirSync(join(data, 'etcd'))
  symlinkSync('member', join(data, 'etcd/member'))
  expect(readData(root)).toMatchObject({ isPresent: true, hasLog: true })
})

it.each([
  ['ENOSPC', 'datastore.no-space'],
  ['EROFS', 'datastore.directory-unusable'],
  ['EACCES', 'datastore.directory-unusable'],
  ['EMFILE', 'datastore.failed'],
])('the disk error %s is reported as %s', (code, expected) => {
  expect(problemFromError(Object.assign(new Error(code), { code }), data).code).toBe(expected)
})
