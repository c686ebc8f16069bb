import { describe, expect, it } from 'vitest'
import { pollDaemon, queryDaemon } from '../../src/cli/framework/query-daemon.ts'
import { connectToDaemon } from '../../src/host/api/client.ts'
import { DaemonApiError } from '../../src/host/api/errors.ts'
import { get } from '../../src/host/api/route.ts'
import { ROUTES } from '../../src/host/api/routes.ts'
import { useDaemon } from './daemon.ts'

const lab = useDaemon({ isStarted: true })
const status = () => connectToDaemon(lab().socket).status()
const failWith =
  (code: string, message = 'no') =>
  () =>
    Promise.reject(new DaemonApiError(code, message, ''))

describe('queryDaemon', () => {
  it('reports a route that the daemon lacks as too old', async () => {
    const routes = connectToDaemon(lab().socket).routes({
      next: get('/v1/next', 'read', { answer: ROUTES.history.answer }),
    })
    expect(await queryDaemon(() => routes.next())).toEqual({ kind: 'too-old' })
  })

  it('reports the remote refusal with which 0.5.0 answers an unknown route as too old', async () => {
    const refusal = failWith('MUSTER_E_API_RIGHT', 'this concerns only one machine, and is not available')
    expect(await queryDaemon(refusal)).toEqual({ kind: 'too-old' })
  })

  it.each(['MUSTER_E_API_TIMEOUT', 'MUSTER_E_API_INTERNAL', 'MUSTER_E_API_RIGHT', 'MUSTER_E_NO_KUBERNETES'])(
    'reports %s as "cannot tell", and not as an older daemon',
    async (code) => {
      expect(await queryDaemon(failWith(code))).toMatchObject({ kind: 'cannot-tell', error: { code } })
    },
  )

  it('does not hide a bug in the command', async () => {
    await expect(queryDaemon(() => Promise.reject(new TypeError('bug')))).rejects.toThrow('bug')
  })
})

describe('pollDaemon', () => {
  it('continues after a restart of the daemon', async () => {
    const kinds: string[] = []
    for await (const { kind } of pollDaemon(status, { intervalMs: 1 })) {
      kinds.push(kind)
      if (kinds.length === 3) break
      await (kind === 'answered' ? lab().stop() : lab().start())
    }
    expect(kinds).toEqual(['answered', 'cannot-tell', 'answered'])
  })

  it('asks once even if the time is already over', async () => {
    const replies = await Array.fromAsync(
      pollDaemon(status, { intervalMs: 1, stopSignal: AbortSignal.abort() }),
    )
    expect(replies).toMatchObject([{ kind: 'answered' }])
  })

  it('ends without an error if the time runs out during a request', async () => {
    const until = AbortSignal.abort()
    const request = () => connectToDaemon(lab().socket).status(until)
    expect(await Array.fromAsync(pollDaemon(request, { intervalMs: 1, stopSignal: until }))).toEqual([])
  })

  it('throws at once if the user has no permission', async () => {
    const replies = pollDaemon(failWith('MUSTER_E_API_DENIED'), { intervalMs: 1 })
    await expect(replies.next()).rejects.toMatchObject({ code: 'MUSTER_E_API_DENIED' })
  })
})
