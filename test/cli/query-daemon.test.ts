import { describe, expect, it } from 'vitest'
import { KEEP_WAITING, queryDaemon, waitFor } from '../../src/cli/framework/query-daemon.ts'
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
  const unknownRoute = () =>
    connectToDaemon(lab().socket)
      .routes({ next: get('/v1/next', 'read', { answer: ROUTES.history.answer }) })
      .next()

  it('throws if the daemon lacks the route', async () => {
    await expect(queryDaemon(unknownRoute)).rejects.toMatchObject({ code: 'MUSTER_E_OLDER' })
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

describe('waitFor', () => {
  it('continues after a restart of the daemon', async () => {
    let hasRestarted = false
    const name = await waitFor({
      request: status,
      intervalMs: 1,
      async check({ self }) {
        if (hasRestarted) return self.name
        await lab().stop()
        return KEEP_WAITING
      },
      async onFailure() {
        await lab().start()
        hasRestarted = true
        return KEEP_WAITING
      },
    })
    expect(name).toBe('rack-1')
  })

  it('asks once even if the time is already over', async () => {
    const stopSignal = AbortSignal.abort()
    expect(await waitFor({ request: status, intervalMs: 1, check: () => 'done', stopSignal })).toBe('done')
  })

  it('passes the last error to `onStop` if the time runs out during a later request', async () => {
    const timeout = new AbortController()
    let requests = 0
    const request = () => {
      requests += 1
      if (requests === 1) return failWith('MUSTER_E_API_TIMEOUT')()
      timeout.abort()
      return connectToDaemon(lab().socket).status(timeout.signal)
    }

    const code = await waitFor({
      request,
      intervalMs: 1,
      check: (): string | undefined => 'answered',
      stopSignal: timeout.signal,
      onStop: (lastError) => lastError?.code,
    })
    expect([code, requests]).toEqual(['MUSTER_E_API_TIMEOUT', 2])
  })

  it('throws at once if the user has no permission', async () => {
    const wait = waitFor({ request: failWith('MUSTER_E_API_DENIED'), intervalMs: 1, check: () => 'done' })
    await expect(wait).rejects.toMatchObject({ code: 'MUSTER_E_API_DENIED' })
  })
})
