import { expect, it } from 'vitest'
import { createLog } from '../../../src/host/base/log/log.ts'
import { takeNotifySocket } from '../../../src/host/daemon/service-manager.ts'
import { useOnlyPrograms } from '../base/faults.ts'

it.each([
  ['is missing', {}, 'ENOENT'],
  ['fails', { 'systemd-notify': 'echo "cannot reach $NOTIFY_SOCKET" >&2; exit 1' }, 'cannot reach /nowhere'],
])('the daemon logs a warning and keeps running if systemd-notify %s', async (_, programs, reason) => {
  const lines: string[] = []
  const log = createLog({ format: 'text', level: 'info' }, (line) => lines.push(line))
  await takeNotifySocket({ NOTIFY_SOCKET: '/nowhere', PATH: useOnlyPrograms(programs) }, log)()
  expect(lines).toEqual([expect.stringMatching(`warn +daemon.unannounced.*${reason}`)])
})
