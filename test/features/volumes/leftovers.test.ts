import { dirname } from 'node:path'
import { Readable } from 'node:stream'
import { describe, expect, it, vi } from 'vitest'
import type { StoredVolumeRequest } from '../../../src/features/volumes/core/record.ts'
import { deletedClaims, discardCopy, listQuarantinedCopies } from '../../../src/features/volumes/leftovers.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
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
    ['the running job does not need it', `${UNCLAIMED}.aside-20261220T073018.000Z`, orderOf()],
  ] as const)('is discarded if %s', async ([, path, order]) => {
    const { ask, result } = discard(path, order)
    await result
    expect(ask).toHaveBeenCalledWith('d', expect.anything(), { path }, signal)
  })
})

describe('an unclaimed directory', () => {
  const { path } = localVolume('newer', 'd').spec.local

  /** The directory has a reserved PersistentVolume. Those of another machine and of another path must stay. */
  function serverWithDirectory() {
    const { server, kubernetes } = idleServer()
    kubernetes.put('persistentvolumes', localVolume('newer', 'd'))
    kubernetes.put('persistentvolumes', { ...localVolume('newer', 'c'), metadata: { name: 'pvc-on-c' } })

    const discarded: unknown[] = []
    Object.assign(server, {
      call: async (_: unknown, name: string, request: unknown) =>
        name === 'directories' ? { setAside: [], unclaimed: [{ path }] } : discarded.push(request),
    })
    const discard = (path: string) => discardCopy(server, answering([]), { machine: 'd', path }, signal)
    return { server, kubernetes, discarded, discard }
  }

  it('is discarded together with its reserved PersistentVolume', async () => {
    const { kubernetes, discarded, discard } = serverWithDirectory()
    await discard(path)
    expect(discarded).toEqual([{ path, claimed: expect.arrayContaining([TILL_PATH]) }])
    expect([...kubernetes.objects.keys()].filter((key) => key.startsWith('persistentvolumes/'))).toEqual([
      'persistentvolumes/pvc-till',
      'persistentvolumes/pvc-on-c',
    ])
  })

  it('is not discarded unless its machine lists it', async () => {
    const { discarded, discard } = serverWithDirectory()
    await expect(discard('/storage/other')).rejects.toThrow('neither a set-aside copy nor an unclaimed')
    expect(discarded).toEqual([])
  })

  it('is not discarded before its claim has been checked after a datastore restore', async () => {
    const { server, discarded, discard } = serverWithDirectory()
    const placement = { claim: 'shop/newer', machine: 'd', path, former: [], epoch: 1, generation: 1 }
    Object.assign(server.placements, { local: async () => new Map([[placement.claim, placement]]) })
    await expect(discard(path)).rejects.toThrow('has not yet found the newest data of shop/newer')
    expect(discarded).toEqual([])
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
  setUnreachable('bcd')
  const { copies, silent } = await listQuarantinedCopies(server)
  expect([copies.map(({ machine }) => machine), silent.map(({ name }) => name)]).toEqual([['a'], [...'bcd']])
})
