/** Runs the Kubernetes client against servers that are down, hang or answer nonsense. */
import type { RequestListener, ServerResponse } from 'node:http'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import * as z from 'zod'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { answersPing } from '../../../../src/host/distribution/k3s/supervisor-api.ts'
import { connectKubernetes, isHttpsReachable } from '../../../../src/host/distribution/kubernetes/api.ts'
import { listObjects } from '../../../../src/host/distribution/kubernetes/objects.ts'
import { watchedLists } from '../../../../src/host/distribution/kubernetes/watched-lists.ts'
import { DATASTORE_REQUEST_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { eventually } from '../../../eventually.ts'
import { answering, apiServer, CREDENTIALS } from '../faults.ts'

const UNREACHABLE = 'MUSTER_E_KUBERNETES_UNREACHABLE'
const EVENT = '{"type": "ADDED", "object": {}}\n'
const oversized = (): Buffer => Buffer.alloc(33 * 2 ** 20, ' ')

describe('a request to the Kubernetes API', () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
  })

  it.each<[string, RequestListener, string, string]>([
    ['is cut off', (_, response) => response.write('{', () => response.destroy()), UNREACHABLE, 'aborted'],
    ['is too large', (_, response) => response.end(oversized()), UNREACHABLE, 'too large'],
    ['is not JSON', (_, response) => response.end('<html>'), 'MUSTER_E_KUBERNETES_MALFORMED', 'not JSON'],
    [
      'is a proxy’s error page',
      (_, response) => response.writeHead(502).end('<html>'),
      'MUSTER_E_KUBERNETES_REFUSED',
      'HTTP status 502',
    ],
  ])('fails if the response %s', async (_, listener, code, text) => {
    const { api } = await apiServer(listener)
    await expect(api.version()).rejects.toMatchObject({ code, message: expect.stringContaining(text) })
  })

  it('times out and closes its connection if the server stops in the middle of the response', async () => {
    const begun = Promise.withResolvers<ServerResponse>()
    const { api } = await apiServer((_, response) => response.write('{', () => begun.resolve(response)))

    const failure = api.version().catch((error: unknown) => error)
    const response = await begun.promise
    vi.advanceTimersByTime(DATASTORE_REQUEST_TIMEOUT_MS)
    expect(await failure).toMatchObject({
      code: UNREACHABLE,
      message: expect.stringContaining('no answer in time'),
    })
    await eventually(() => expect(response.destroyed).toBe(true))
  })

  it('gives up on a list whose pages never end', async () => {
    const request = async () => '{"metadata": {"continue": "more"}, "items": []}'
    await expect(listObjects({ request }, '/pods', z.unknown())).rejects.toThrow('more than 150000 objects')
  })
})

it('a server counts as reachable if it answers with an error, but not if its port is closed', async () => {
  const { url } = await apiServer(answering({}))
  const closed = `https://127.0.0.1:${await freePort()}`
  expect([await isHttpsReachable(url), await isHttpsReachable(closed)]).toEqual([true, false])
  expect([await answersPing(url), await answersPing(closed)]).toEqual([false, false])
})

describe('a watch', () => {
  it.each<[string, RequestListener, number]>([
    ['refuses it', (_, response) => response.writeHead(403).end(EVENT), 0],
    ['resets the connection', (request) => request.socket.destroy(), 0],
    ['reports an expired version', (_, response) => response.write(`${EVENT}{"type": "ERROR"}\n${EVENT}`), 1],
    ['sends an endless line', (_, response) => response.write(oversized()), 0],
  ])('ends without an error if the server %s', async (_, listener, events) => {
    const { api } = await apiServer(listener)
    expect(await Array.fromAsync(api.watch('/pods', '1', undefined, 600_000))).toHaveLength(events)
  })

  it('ends if its connection stays idle', async () => {
    const { api } = await apiServer((_, response) => response.flushHeaders())
    expect(await Array.fromAsync(api.watch('/pods', '1', undefined, 20))).toEqual([])
  })

  it('ends if the port is closed', async () => {
    const api = connectKubernetes(`https://127.0.0.1:${await freePort()}`, CREDENTIALS)
    expect(await Array.fromAsync(api.watch('/pods', '1'))).toEqual([])
  })

  it('that breaks makes the next poll list the collection again', async () => {
    const watching = Promise.withResolvers<ServerResponse>()
    let version = 0
    const { api } = await apiServer((request, response) => {
      if (request.url?.includes('watch')) response.write('', () => watching.resolve(response))
      else response.end(JSON.stringify({ metadata: { resourceVersion: '1' }, items: [++version] }))
    })
    const list = watchedLists(api)
    const item = z.number()
    expect([await list('/pods', item), await list('/pods', item)]).toEqual([[1], [1]])

    const watch = await watching.promise
    watch.destroy()
    await expect.poll(() => list('/pods', item)).toEqual([2])
  })
})

it('an eviction whose connection breaks is an error, not a refusal or a success', async () => {
  const { api } = await apiServer((request) => request.socket.destroy())
  await expect(api.evict({ namespace: 'shop', name: 'web', uid: '1' })).rejects.toMatchObject({
    code: UNREACHABLE,
  })
})
