/** These tests take real time, because fake timers do not control the timeouts of sockets. */
import { expect, it } from 'vitest'
import { connectKubernetes } from '../../../../src/host/distribution/kubernetes/api.ts'
import { startFrozenListener, startHungServer } from '../../base/faults.ts'
import { apiServer, CREDENTIALS } from '../faults.ts'

it.each<[string, () => Promise<string>]>([
  ['accepts no connection', async () => `https://127.0.0.1:${await startFrozenListener()}`],
  ['hangs in the TLS handshake', async () => `https://127.0.0.1:${(await startHungServer()).port}`],
  ['sends no response', async () => (await apiServer(() => undefined)).url],
])(
  'a watch ends long before its idle timeout if the server %s',
  { timeout: 60_000 },
  async (_, startServer) => {
    const api = connectKubernetes(await startServer(), CREDENTIALS)

    expect(await Array.fromAsync(api.watch('/pods', '1', undefined, 600_000))).toEqual([])
  },
)
