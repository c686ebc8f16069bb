import { dirname } from 'node:path'
import { Readable } from 'node:stream'
import { describe, expect, it, vi } from 'vitest'
import type { StoredVolumeRequest } from '../../../src/features/volumes/core/record.ts'
import { deletedClaims, discardCopy, listQuarantinedCopies } from '../../../src/features/volumes/leftovers.ts'
import { CLAIM } from './backup-fixtures.ts'
import { idleServer, orderOf, TILL_PATH } from './idle-server.ts'

const { signal } = new AbortController()
const ASIDE = `${TILL_PATH}.aside-20261220T073018.000Z`
const UNCLAIMED = '/storage/unclaimed'
const answering = (items: readonly unknown[]) => vi.fn(async () => Readable.from(items))

describe('a directory', () => {
  function discard(path: string, order: StoredVolumeRequest | null) {
    const { server, putRecord } = idleServer()
    const ask = answering([])
    putRecord({ order })
    return { ask, result: discardCopy(server, ask, { machine: 'd', path }, signal) }
  }

  it.for([
    ['is a volume', TILL_PATH, null, 'contains the volume'],
    ['contains a volume', dirname(TILL_PATH), null, 'contains the volume'],
    ['may be the old data of a running restore', ASIDE, orderOf(), 'job is running'],
    [
      'is being restored',
      UNCLAIMED,
      orderOf({ source: { machine: 'd', path: UNCLAIMED } }),
      'job is running',
    ],
  ] as const)('is not discarded if it %s', async ([, path, order, message]) => {
    const { ask, result } = discard(path, order)
    await expect(result).rejects.toThrow(message)
    expect(ask).not.toHaveBeenCalled()
  })

  it.for([
    ['its volume has no job', ASIDE, null],
    ['the running job does not need it', UNCLAIMED, orderOf()],
  ] as const)('is discarded if %s', async ([, path, order]) => {
    const { ask, result } = discard(path, order)
    await result
    expect(ask).toHaveBeenCalledWith('d', expect.anything(), { path }, signal)
  })
})

describe('the list of deleted claims', () => {
  it('omits existing claims, and names each server and location that it lacks once', async () => {
    const { server, setUnreachable } = idleServer()
    const bucket = { name: 'bucket', why: 'it is down' }
    setUnreachable('c')
    expect(await deletedClaims(server, answering([CLAIM, 'shop/gone', bucket]))).toEqual({
      claims: ['shop/gone'],
      silent: [{ name: 'c', why: 'it is unreachable' }, bucket],
    })
  })

  it('accepts a limited number of items', async () => {
    const { server, setUnreachable } = idleServer()
    setUnreachable('bc')
    const { silent } = await deletedClaims(server, answering(Array(10_001).fill(CLAIM)))
    expect(silent).toContainEqual({ name: 'a', why: 'the list is too long' })
  })
})

it('the list of set-aside copies names the machines that it lacks', async () => {
  const { server, setUnreachable } = idleServer()
  const ask = answering([])
  setUnreachable('bcd')
  const { copies, silent } = await listQuarantinedCopies(server, ask)
  expect([copies.map(({ machine }) => machine), silent.map(({ name }) => name)]).toEqual([['a'], [...'bcd']])
  expect(ask).not.toHaveBeenCalled()
})
